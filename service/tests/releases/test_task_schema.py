"""The schema of tasks agrees with the format page, and with the keys that releases have stored."""

from __future__ import annotations

import pytest

import kvorum
from kvorum_client.subspace import Subspace
from kvorum_client.tasks._stored import schema
from tests.releases.old_data import listed_kinds, url_of_tasks
from tests.releases.released import since

DATA = [(each, "tasks") for each in since("0.4.0")]
DATA += [(each, "workflows") for each in since("0.5.0")]
DATA += [(each, "restarts") for each in since("0.6.0")]
FIELDS = dict.fromkeys(("due", "finished", "first_at", "time"), "time_us")
FIELDS |= {"-priority": "negated_priority", "packed key": "packed_key"}
"""The schema's names for those of the page."""


def values_of(record):
    return [getattr(record, name) for name in record.kind.fields]


def test_schema_has_the_kinds_of_the_format_page() -> None:
    """Each row's key is built and parsed with the names of its fields as their values."""
    keys, found = schema.Keys(Subspace(("shop",))), []
    for row in listed_kinds(released=False):
        elements = [None if each == "None" else FIELDS.get(each, each).strip('"') for each in row]
        names = [FIELDS.get(each, each) for each in row if each != "None" and not each.startswith('"')]
        key = Subspace(("shop", "kvorum.tasks")).pack(tuple(elements))
        record = keys.parse(key)
        assert (record.kind.fields, values_of(record), record.surplus) == (names, names, ()), row
        assert record.kind.key(keys.space, *names) == key
        found.append(record.kind)

    kinds = {kind for family in schema._KINDS.values() for kind in family.values()}
    assert sorted(found, key=id) == sorted(kinds - {schema.JOIN, schema.UNKNOWN}, key=id)


@pytest.mark.parametrize(("release", "data"), DATA, ids=str)
def test_stored_keys_are_parsed_and_rebuilt_byte_for_byte(release, data, tmp_path, monkeypatch) -> None:
    """Each key also lies in the range of its kind."""
    with kvorum.connect(url_of_tasks(release, data, tmp_path, monkeypatch)) as db:
        app = kvorum.Tasks(db)
        space = app.store.space
        pairs = app.connection.run(db.db.client.get_range(*space.range()))
        assert len(pairs) > (20 if data == "restarts" else 30)
        for key, _ in pairs:
            record = app.store.parse(key)
            values = values_of(record)
            assert record.kind.key(space, *values) == key
            if len(values) > 1:
                begin, end = record.kind.range(space, values[0])
                assert begin <= key < end


def test_foreign_keys_are_parsed_as_far_as_they_fit() -> None:
    """Anybody who may write can put other keys among those of tasks."""
    keys = schema.Keys(Subspace())
    later, longer, shorter = (
        keys.parse(keys.space.pack(each)) for each in (("later", 1), ("slot", "t", "w", 3, "more"), ("slot", "t"))
    )

    assert later.kind is schema.UNKNOWN
    assert (longer.claim, longer.surplus) == (3, ("more",))
    assert shorter.task == "t"
    with pytest.raises(IndexError):
        _ = shorter.claim
