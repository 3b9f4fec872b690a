"""Calls for many records, inserts, and indexes on lists."""

import json
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated
from uuid import UUID

import pydantic
import pytest

import kvorum
from tests.unit.database.simulation import connect, simulated


@dataclass
class Issue:
    id: int
    number: str | None = None
    tags: list[str] = field(default_factory=list)
    rank: int = 0


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store, request):
    return store / request.node.name


def tracker(db, kind=kvorum.Table):
    issues = kind("issue", Issue, key="id")
    indexes = issues.index("number", unique=True), issues.index("tags[]", "rank")
    if db:
        issues.prepare(db)
    return issues, *indexes


def ids(page):
    return [record.id for record in page.items]


def test_batches_keep_the_order_of_their_keys(db):
    """A key may repeat. Of records with one key, the last counts."""
    issues, *_ = tracker(db)
    issues.put_many(db, (Issue(key, number) for key, number in [(1, "a"), (2, "b"), (1, "c"), (3, "a")]))

    assert issues.get_many(db, [3, 9, 1, 3]) == [Issue(3, "a"), None, Issue(1, "c"), Issue(3, "a")]
    assert (issues.delete_many(db, [1, 1, 9, 2]), issues.get_many(db, []), issues.delete_many(db, [])) == (2, [], 0)
    assert (ids(issues.page(db)), issues.check(db)) == ([3], [])
    with pytest.raises(TypeError, match="give a list of keys"):
        issues.get_many(db, "12")


def test_batch_is_stored_whole_or_not_at_all(db):
    """Its records may swap unique values, but not share one. It has one TTL."""
    issues, by_number, _ = tracker(db)
    issues.put_many(db, [Issue(1, "a"), Issue(2, "b")])
    for clash in (Issue(4, "c"), Issue(4, "b")):
        with pytest.raises(kvorum.DuplicateError, match="and 4"):
            issues.put_many(db, [Issue(3, "c"), clash])
    issues.put_many(db, [Issue(1, "b"), Issue(2, "a")], ttl=3600)

    assert (ids(by_number.page(db)), issues.count(db)) == ([2, 1], 2)
    ttls = [db.ttl(key) for key in db.keys(("issue",)) if key[1] != "definition"]
    assert ttls == pytest.approx([3600] * 4, abs=600)


@pytest.mark.slow
def test_batch_that_no_transaction_holds_names_the_way_out(db):
    """Its entries count too."""
    issues, *_ = tracker(db)
    with pytest.raises(kvorum.TooLargeError, match=r"Nothing was written: .*itertools.batched"):
        issues.put_many(db, [Issue(key, tags=[*map(str, range(1000))]) for key in range(10)])
    assert issues.count(db) == 0


def test_insert_refuses_a_key_that_exists(db):
    """Also one that its own transaction has written. A deleted key is free."""
    issues, *_ = tracker(db)

    def body(tr):
        issues.insert(tr, Issue(1, "a"))
        with pytest.raises(kvorum.DuplicateError, match="record 1 of 'issue' exists already") as refused:
            issues.insert(tr, Issue(1, "b"))
        return refused.value

    error = db.run(body)
    assert (error.fields, error.keys, issues.get(db, 1)) == (("id",), (1, 1), Issue(1, "a"))
    issues.delete(db, 1)
    issues.insert(db, Issue(1, "b"))


@simulated
async def test_batch_takes_as_many_requests_as_one_record(site):
    """A read outside a transaction takes one."""
    (db, counter), (issues, *_) = await connect(site, "counted"), tracker(None, kvorum.AsyncTable)
    await issues.prepare(db)
    records = [Issue(key, str(key), ["bug"]) for key in range(30)]
    swapped = [replace(each, number=str(29 - each.id)) for each in records]

    for batch in (records, records, swapped):
        assert await counter.of(issues.put_many(db, batch)) == ["getMany", "atomicCommit"]
    assert await counter.of(issues.get_many(db, range(30))) == ["getMany"]
    assert await counter.of(issues.delete_many(db, range(30))) == ["getMany", "atomicCommit"]


def test_list_index_finds_a_record_once_by_each_of_its_items(db):
    """An empty list has no entry."""
    issues, _, by_tag = tracker(db)
    issues.put_many(db, [Issue(1, tags=["bug", "ui", "bug"], rank=2), Issue(2, tags=["bug"], rank=1), Issue(3)])
    assert (ids(by_tag.page(db, "bug")), ids(by_tag.page(db, "bug", begin=2)), by_tag.count(db, "bug")) == (
        [2, 1],
        [1],
        2,
    )

    issues.update(db, 1, lambda issue: replace(issue, tags=["ui", "new"]))
    assert [ids(by_tag.page(db, tag)) for tag in ("bug", "ui", "new")] == [[2], [1], [1]]
    assert len([*db.keys(("issue", "index"))]) == 3
    assert ids(by_tag.page(db)) == [2, 1]


NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("annotation", "item", "looked_for"),
    [
        (set[UUID], UUID(int=7), UUID(int=7)),
        (tuple[Decimal, ...], Decimal("9.90"), 9.9),
        (list[datetime] | None, NOON, NOON.astimezone(timezone(timedelta(hours=9)))),
        (frozenset[date], NOON.date(), NOON.date()),
        (list[int | str | None], None, None),
        (list[Annotated[str, pydantic.AfterValidator(str.lower)]], "ana", "Ana"),
        (list[pydantic.HttpUrl], "https://example.com", "https://example.com"),
    ],
)
def test_older_code_maintains_an_index_on_a_list_that_it_does_not_know(db, annotation, item, looked_for):
    """The record is older than the index, which is unique."""
    cls = pydantic.create_model("Newer", id=int, rank=int, items=annotation)
    new, old = kvorum.Table("issue", cls, key="id"), kvorum.Table("issue", Issue, key="id")
    new.prepare(db)
    new.put(db, cls(id=1, rank=0, items=[item]))
    by_item = new.index("items[]", "rank", unique=True)
    new.prepare(db)
    old.put(db, Issue(1, rank=5))

    assert by_item.page(db, looked_for, 5).items == [cls(id=1, rank=5, items=[item])]
    assert new.check(db) == []


def test_list_whose_items_have_changed_their_type_needs_a_rewrite(db):
    """Python takes [True] for [1], but an index does not."""
    old, new = (make_dataclass("Thing", [("id", int), ("flags", list[each])]) for each in (int, bool))
    before, after = (kvorum.Table("thing", cls, key="id") for cls in (old, new))
    before.prepare(db)
    before.put(db, old(1, [1]))
    after.index("flags[]")
    with pytest.raises(ValueError, match="Rewrite the table first"):
        after.prepare(db)


def test_default_of_a_list_reaches_its_index(db):
    """The other field's default also reaches a record without items."""
    old, _, _ = tracker(db)
    old.put(db, Issue(1))
    more = [("teams", list[str], field(default_factory=lambda: ["all"])), ("level", int, 3)]
    new = kvorum.Table("issue", make_dataclass("Newer", more, bases=(Issue,)), key="id")
    by_team, _ = new.index("teams[]"), new.index("tags[]", "level")
    new.prepare(db)
    old.put(db, Issue(2))

    assert (ids(by_team.page(db, "all")), new.check(db)) == ([1, 2], [])


@pytest.mark.parametrize(
    ("annotation", "fields", "text"),
    [
        (list[str], ["value"], r"use 'value\[\]'"),
        (str, ["value[]"], "no list of single values"),
        (list[str] | str, ["value[]"], "no list of single values"),
        (list[Issue], ["value[]"], "no list of single values"),
        (list[list[str]], ["value[]"], "no list of single values"),
        (list[Issue], ["value[].rank"], "stores no field"),
        (list[UUID | str], ["value[]"], "must be numbers"),
        (list[bytes], ["value[]"], "must be numbers"),
        (list[str], ["value[]", "value[]"], "may have one list"),
    ],
)
def test_index_on_what_is_no_plain_list_is_refused(annotation, fields, text):
    """When it is defined."""
    with pytest.raises((TypeError, ValueError), match=text):
        kvorum.Table("thing", make_dataclass("Thing", [("id", int), ("value", annotation)]), key="id").index(*fields)


def test_list_has_at_most_a_thousand_values(db):
    """The error names the record."""
    issues, *_ = tracker(db)
    with pytest.raises(ValueError, match=r"record 1 .* may have 1,000 different values, not 1,001"):
        issues.put(db, Issue(1, tags=[*map(str, range(1001))]))


@pytest.mark.slow
def test_filling_of_long_lists_fits_into_commits(db):
    """The entries are more than one commit takes."""
    plain = kvorum.Table("issue", Issue, key="id")
    plain.prepare(db)
    plain.put_many(db, [Issue(key, tags=[*map(str, range(1000))]) for key in range(11)])

    assert tracker(db)[2].count(db, "999") == 11


def test_only_an_index_on_a_list_gives_a_table_format_2(db):
    """Clients that know only format 1 may write again once that index is dropped."""
    *_, by_tag = tracker(db)
    stored = db.with_codec("bytes")
    assert json.loads(stored.get(("issue", "definition")))["format"] == 2

    by_tag.drop(db)

    assert json.loads(stored.get(("issue", "definition")))["format"] == 1


def test_batch_from_an_iterator_survives_a_conflict():
    """The function takes its iterators from outside, so its first run uses them up."""
    cls = make_dataclass("Item", [("id", int)])
    items, rows, gone, wanted = kvorum.Table("item", cls, key="id"), map(cls, range(3)), iter([0]), iter([0, 1])

    def load(tr):
        if tr.get("rival") is None:
            db.set("rival", 1)
        items.put_many(tr, rows)
        return items.delete_many(tr, gone), items.get_many(tr.snapshot, wanted)

    with kvorum.connect("memory:") as db:
        items.prepare(db)
        assert db.run(load) == (1, [None, cls(1)])
        assert items.count(db) == 2
