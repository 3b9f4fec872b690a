"""
What a type checker knows of a table. The last test runs mypy on this file, and CI runs pyright on it.

The calls run too, so the types are those of the real results.
"""

# pyright: reportUnnecessaryTypeIgnoreComment=true

from __future__ import annotations

import subprocess
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import assert_type

import pytest

import kvorum


@dataclass
class Order:
    id: int
    number: str


@dataclass
class User:
    id: int


def test_blocking_table_has_the_type_of_its_records() -> None:
    """A record of another type is refused by the checker, and by the call."""
    orders = kvorum.Table("order", Order, key="id")
    by_number, order = orders.index("number", unique=True), Order(1, "A")
    with kvorum.connect("memory:") as db:
        orders.prepare(db)
        orders.put(db, order)
        assert assert_type(orders.get(db, 1), Order | None) == order
        assert assert_type(orders.get_many(db, [1]), list[Order | None]) == [order]
        assert assert_type(orders.check(db), list[kvorum.Problem]) == []
        with orders.commits(db) as feed:
            assert assert_type(feed.next().changes[0].value, Order | None) == order
        assert assert_type(orders.update(db, 1, replace), Order | None) == order
        assert db.run(lambda tr: assert_type(orders.get(tr.snapshot, 1), Order | None)) == order
        assert assert_type(by_number.get(db, "A"), Order | None) == order
        assert assert_type(orders.page(db).items, list[Order]) == [order]
        assert assert_type(by_number.page(db), kvorum.Page[Order]).items == [order]
        assert [assert_type(each, Order) for each in (*orders.items(db), *by_number.items(db))] == [order, order]
        assert assert_type(by_number.delete_range(db, "A"), int) == 1
        with pytest.raises(TypeError):
            orders.put(db, User(1))  # type: ignore[arg-type]
        with pytest.raises(TypeError):
            orders.insert(db, User(2))  # type: ignore[arg-type]
        with pytest.raises(TypeError):
            orders.put_many(db, [User(1)])  # type: ignore[list-item]


async def test_async_table_has_the_type_of_its_records() -> None:
    """As for the blocking one."""
    orders = kvorum.AsyncTable("order", Order, key=("id", "number"))
    by_number, order = orders.index("number", unique=True), Order(1, "A")
    async with kvorum.connect_async("memory:") as db:
        await orders.prepare(db)
        await orders.put(db, order)
        assert assert_type(await orders.get(db, (1, "A")), Order | None) == order
        assert assert_type(await orders.get_many(db, [(1, "A")]), list[Order | None]) == [order]
        async with orders.commits(db) as feed:
            assert assert_type((await feed.next()).changes[0].value, Order | None) == order
        assert assert_type(await orders.update(db, (1, "A"), replace), Order | None) == order
        assert assert_type(await by_number.get(db, "A"), Order | None) == order
        assert assert_type((await orders.page(db)).items, list[Order]) == [order]
        assert assert_type(await by_number.page(db), kvorum.Page[Order]).items == [order]
        assert [assert_type(each, Order) async for each in by_number.items(db)] == [order]
        assert assert_type(await orders.delete_range(db, end=2), int) == 1
        with pytest.raises(TypeError):
            await orders.put(db, User(1))  # type: ignore[arg-type]


@pytest.mark.slow
def test_only_making_a_table_needs_pydantic() -> None:
    """Without it, all names can be imported, and the error names the extra."""
    program = "import sys; sys.modules['pydantic'] = None; from kvorum import *; Table('t', object, key='id')"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)

    assert "pip install '.[tables]'" in ended.stderr


@pytest.mark.slow
def test_mypy_agrees_with_this_file() -> None:
    """It also fails if a `put` of another type passes, because the comment that ignores the error is then unused."""
    pytest.importorskip("mypy")
    command = [sys.executable, "-m", "mypy", "--warn-unused-ignores", "--follow-imports=silent", __file__]
    ended = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)

    assert ended.returncode == 0, ended.stdout + ended.stderr
