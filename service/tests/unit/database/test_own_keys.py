"""A program that reads its whole subspace meets the keys of kvorum's jobs, tables and caches."""

from __future__ import annotations

import json
import tarfile
from dataclasses import dataclass
from pathlib import Path

import pytest

import kvorum
from kvorum_client.backends.cache import Cache

pytestmark = pytest.mark.slow


@dataclass
class Order:
    id: int
    number: str
    state: str = "open"


class Tagged:
    """A program's codec, which reads only what it has written."""

    def encode(self, value):
        return b"mine " + json.dumps(value).encode()

    def decode(self, value):
        return json.loads(value[value.index(b"mine ") + 5 :])


def ship(order):
    return order


@pytest.mark.parametrize("codec", ["json", "cbor", "str", Tagged()])
def test_every_reader_of_a_range_gets_past_them(codec):
    """They come as JSON, or else as bytes."""
    with kvorum.connect("memory:", codec=codec) as root:
        db = root / "shop"
        with db.watch() as changes:
            app, orders = kvorum.Tasks(db.with_codec("json")), kvorum.Table("order", Order, key="id")
            orders.index("state")
            orders.index("number", unique=True)
            orders.prepare(db)
            orders.put(db, Order(1, "A-1"))
            app.task(ship).enqueue("tea")
            kvorum.Queue(db, "mails").put("hello")
            Cache(db, "pages").set("home", "text")
            db.set("zebra", "mine")
            watched = {}
            while "zebra" not in watched:
                change = changes.next(timeout=60)
                watched[change.key] = change.value
        listed = dict(db.items())
        with db.commits() as feed, db.mirror() as mirror:
            assert {change.key: change.value for change in feed.next(timeout=60).changes} == listed
            assert dict(mirror.snapshot()) == listed == dict(db.run(lambda tr: tr.items()))
        assert {key: value for key, value in watched.items() if value is not None} == listed
        assert len([*root.items()]) == len(listed) == db.count()
    assert listed["zebra"] == "mine"
    assert type(listed["kvorum.cache", "pages", "value", "home"]) in {bytes, str}
    if codec != "str":
        assert listed["order", "record", 1]["number"] == "A-1"


@pytest.mark.parametrize("key", [("order", "record", 1), ("a", "index", 1), ("a", "definition"), ("channels", "a", 1)])
def test_value_of_a_program_still_raises(key):
    """Also under a key that looks like one of a table or a back end."""
    with kvorum.connect("memory:") as db:
        db.set(key, {"id": 1})
        with pytest.raises(ValueError, match="cannot decode"):
            next(db.with_codec(Tagged()).items())


@pytest.mark.parametrize("name", ["backends", "celery"])
def test_keys_that_the_back_ends_of_a_release_have_stored_are_known(tmp_path, name):
    """These stores hold no key of a program."""
    with tarfile.open(Path(__file__).parents[2] / "fixtures" / "0.13.0" / f"{name}.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    with kvorum.connect(f"file:{tmp_path / 'data'}", codec=Tagged()) as db:
        assert len([*db.items()]) == db.count() > 0
