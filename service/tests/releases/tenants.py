"""Tries every call on a table with two key fields, and prints what each raises: python tenants.py URL."""

# ruff: noqa: T201

import json
import sys
from dataclasses import dataclass

import kvorum


@dataclass
class Event:
    customer: str
    id: int
    number: str
    tags: list[str]


def calls(db, field, key):
    """By name, with a table whose key is one of the two fields."""
    table, event = kvorum.Table("event", Event, key=field), Event("ana", 1, "B-1", [])
    by_number = table.index("number", unique=True)

    def follow():
        with table.commits(db) as feed:
            feed.next(timeout=120)

    return {
        "prepare": lambda: table.prepare(db),
        "put": lambda: table.put(db, event),
        "put_many": lambda: table.put_many(db, [event]),
        "insert": lambda: table.insert(db, event),
        "update": lambda: table.update(db, key, lambda _: event),
        "delete": lambda: table.delete(db, key),
        "delete_many": lambda: table.delete_many(db, [key]),
        "rewrite": lambda: table.rewrite(db, "renumber", lambda fields: fields | {"number": "B-1"}),
        "repair": lambda: table.check(db, repair=True),
        "drop": lambda: by_number.drop(db),
        "drop_index": lambda: table.drop_index(db, "id"),
        "get": lambda: table.get(db, key),
        "page": lambda: table.page(db),
        "count": lambda: table.count(db),
        "unique": lambda: by_number.get(db, "A-1"),
        "index page": lambda: by_number.page(db),
        "feed": follow,
    }


def outcome(call):
    try:
        return f"gave {call()!r}"
    except kvorum.KvorumError as error:
        return str(error)


if __name__ == "__main__":
    with kvorum.connect(sys.argv[1]) as db:
        keys = {"customer": "ana", "id": 1}
        found = {f"{name} by {by}": outcome(call) for by in keys for name, call in calls(db, by, keys[by]).items()}
    print(json.dumps(found))
