"""Only the schema of tasks spells their keys, or reads one by position."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

from kvorum_client.tasks._stored import schema

ROOT = Path(__file__).resolve().parents[4]
TASKS = ROOT / "client/kvorum_client/tasks"
HEADS = {family[()]._head for family in schema._KINDS.values()} - {""}
BY_HAND = re.compile(r"(.*store|self)\.(key|parts|space\.(pack|unpack|range|prefix))")
ALLOWED = {
    "store.space.prefix",  # waiters share a watch for each subspace
    "space.pack(('count', each))",  # the metrics of plain queues, which have another format
    "space.pack(('count', 'excess'))",
    "space.range('schedule')",
}


def spells_a_kind(node):
    first = node.elts[0] if isinstance(node, ast.Tuple) and node.elts else node
    return isinstance(first, ast.Constant) and first.value in HEADS


def is_parsed(node):
    return isinstance(node, ast.Call) and ast.unparse(node.func).endswith("store.parse")


def offends(node):
    match node:
        case ast.Attribute():
            return BY_HAND.fullmatch(ast.unparse(node))
        case ast.Call(func=ast.Attribute(attr="pack" | "range") | ast.Name(id="pack"), args=[first, *_]):
            return spells_a_kind(first)
        case ast.Call(func=ast.Name(id="unpack"), args=arguments):
            return any("store." in ast.unparse(each) for each in arguments)
        case ast.BinOp(op=ast.Div(), left=left):
            return ast.unparse(left).endswith("store.space")
        case ast.Subscript(value=value) | ast.Assign(targets=[ast.Tuple()], value=value):
            return is_parsed(value)
    return False


def offences(source):
    return {ast.unparse(node) for node in ast.walk(ast.parse(source)) if offends(node)}


@pytest.mark.slow
def test_house_keys_of_tasks_belong_to_the_schema() -> None:
    """This holds for tasks, and for all of the product that imports them. mypy refuses an index into a parsed key."""
    paths = [*(ROOT / "client/kvorum_client").rglob("*.py"), *(ROOT / "service/kvorum").rglob("*.py")]
    sources = {path: path.read_text(encoding="utf-8") for path in paths if path != TASKS / "_stored/schema.py"}
    users = [text for path, text in sources.items() if TASKS in path.parents or "from kvorum_client.tasks" in text]

    assert {each for text in users for each in offences(text)} == ALLOWED


@pytest.mark.parametrize(
    "line",
    [
        'store.key("job", job_id)',
        "self._store.parts(key)[3]",
        "map(store.space.range, indexes)",
        'space.range(("join", job_id, "for"))',
        'pack(("job", job_id), prefix)',
        'store.space / "count"',
        "unpack(key, len(app.store.space.prefix))",
        "store.parse(key)[1]",
        "_, job_id = store.parse(key)",
    ],
)
def test_house_a_key_made_or_read_by_hand_is_noticed(line) -> None:
    """The rule knows each way around the schema."""
    assert offences(line)
