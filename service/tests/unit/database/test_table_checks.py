"""`check` finds exactly what plain writes have damaged, and a table's feed gives records."""

import asyncio
import math
import random
from collections import Counter
from dataclasses import dataclass, replace

import pytest

import kvorum
from kvorum_client.tables import _audit, _walks
from tests.unit.database.simulation import simulated

RECORDS = 12
NUMBER, TAGS = ("number",), ("tags[]",)


@dataclass
class Issue:
    id: int
    number: str
    tags: list[str]


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store, request, monkeypatch):
    monkeypatch.setattr(_audit, "BATCH_KEYS", 5)
    return store / request.node.name


def tracker(kind=kvorum.Table):
    issues = kind("issue", Issue, key="id")
    return issues, issues.index("number", unique=True), issues.index("tags[]")


def filled(db, *records, **options):
    issues, *indexes = tracker()
    issues.prepare(db)
    issues.put_many(db, records, **options)
    return issues, *indexes


def damage(db, chance, issue):
    """Make one plain write near a record, and return the problems that it causes."""
    key, record, unique = issue.id, ("issue", "record", issue.id), ("issue", "unique", "number", issue.number)
    tagged, without_record = ("issue", "index", "tags[]", issue.tags[0], issue.id), [NUMBER] + [TAGS] * len(issue.tags)
    match chance.randrange(8):
        case 0:
            db.delete(record)
            return [("orphaned", key, fields) for fields in without_record]
        case 1:
            db.set(record, "no record")
            return [("unreadable", key, ()), *(("wrong", key, fields) for fields in without_record)]
        case 2:
            db.set(record, db.get(record) | {"number": f"other {key}"})
            return [("missing", key, NUMBER), ("wrong", key, NUMBER)]
        case 3:
            db.delete(entry := chance.choice([unique, tagged]))
            return [("missing", key, (entry[2],))]
        case 4:
            db.set(entry := chance.choice([unique, tagged]), chance.choice(["no pointer", "14", "1563", "15" * 11_000]))
            return [("wrong", key, (entry[2],))]
        case 5:
            db.set(("issue", "index", "tags[]", "stray", key), db.get(unique))
            return [("wrong", key, TAGS)]
        case 6:
            db.set(record, db.get(record) | {"tags": [*issue.tags, 7]})
            return [("unreadable", key, ()), ("missing", key, TAGS)]
    db.set(("issue", "unique", "number", f"stray {key}"), "")
    return [("orphaned", None, NUMBER)]


def told(problems):
    return Counter((each.kind, each.key, each.fields) for each in problems)


@pytest.mark.parametrize("seed", range(6))
def test_check_finds_exactly_the_damage_and_repair_makes_each_index_a_scan(db, seed):
    """A repair changes no record, so the unreadable ones stay."""
    chance = random.Random(seed)
    records = [Issue(key, f"n{key}", chance.sample("abc", chance.randint(1, 3))) for key in range(RECORDS)]
    issues, by_number, by_tag = filled(db, *records)
    assert issues.check(db) == []
    caused = Counter(problem for issue in chance.sample(records[1:], 8) for problem in damage(db, chance, issue))
    stored = [*db.items(("issue", "record"))]

    assert told(issues.check(db)) == told(issues.check(db, repair=True)) == caused
    assert told(issues.check(db)) == Counter(each for each in caused if each[0] == "unreadable")
    assert [*db.items(("issue", "record"))] == stored
    scan = issues.page(db, skip_unreadable=True).items
    assert by_number.page(db, skip_unreadable=True).items == sorted(scan, key=lambda issue: issue.number)
    for tag in "abc":
        assert by_tag.page(db, tag, skip_unreadable=True).items == [issue for issue in scan if tag in issue.tags]


def test_duplicate_is_reported_and_left_to_the_program(db):
    """Its reason names both records, and no value."""
    issues, by_number, _ = filled(db, Issue(1, "s3cret", []), Issue(2, "b", []))
    db.set(("issue", "record", 2), db.get(("issue", "record", 2)) | {"number": "s3cret"})
    issues.check(db, repair=True)

    reason = "the records 1 and 2 of 'issue' cannot have the same number"
    assert issues.check(db) == [kvorum.Problem("duplicate", 2, NUMBER, reason)]
    issues.update(db, 2, lambda issue: replace(issue, number="c"))
    assert (by_number.get(db, "s3cret").id, issues.check(db)) == (1, [])


@pytest.mark.parametrize("key", [("1",), (1.5,), (1, "note"), ()])
def test_error_for_a_key_that_no_record_can_have_spares_the_record_that_looks_like_it(db, key):
    """The table's own delete would refuse that key."""
    issues, *_ = filled(db, Issue(1, "a", []))
    db.set(("issue", "record", *key), {})

    (problem,) = issues.check(db)
    assert "the database's own delete" in problem.reason


@pytest.mark.parametrize(
    "stray",
    [
        (("record", 1, "note"), "ends a batch"),
        (("walk", "unique", "number"), "1503"),
        (("walk", "defaults"), "ff 0"),
        (("unique", "number", "n2"), "1503"),
    ],
)
def test_stray_key_keeps_no_record_out_of_a_new_index(db, monkeypatch, stray):
    """Neither the position of the filling nor its entries depend on it."""
    monkeypatch.setattr(_walks, "BATCH_RECORDS", 3)
    plain = kvorum.Table("issue", Issue, key="id")
    plain.prepare(db)
    plain.put_many(db, [Issue(key, f"n{key}", []) for key in range(5)])
    db.set(("issue", *stray[0]), stray[1])

    assert filled(db)[1].count(db) == 5


def test_entry_of_a_deleted_duplicate_does_not_stop_the_filling(db, monkeypatch):
    """A plain delete has left that entry."""
    monkeypatch.setattr(_walks, "BATCH_RECORDS", 1)
    plain = kvorum.Table("issue", Issue, key="id")
    plain.prepare(db)
    plain.put_many(db, [Issue(1, "a", []), Issue(2, "a", [])])
    with pytest.raises(kvorum.DuplicateError):
        filled(db)
    db.delete(("issue", "record", 1))

    assert filled(db)[1].get(db, "a").id == 2


@pytest.mark.parametrize("value", [b"\xff", b"[]", b"{}", b'{"format": 1, "key": "id", "indexes": [7]}'])
def test_damaged_definition_is_named(db, value):
    """No call guesses at the indexes."""
    issues, *_ = filled(db)
    db.with_codec("bytes").set(("issue", "definition"), value)
    with pytest.raises(kvorum.InvalidRequestError, match="definition of the table 'issue' is damaged"):
        issues.check(db)


@pytest.mark.parametrize("ttl", [None, 3600])
def test_mended_entry_ends_with_its_record(db, ttl):
    """The record keeps its own TTL."""
    issues, *_ = filled(db, Issue(1, "a", []), ttl=ttl)
    db.delete(entry := ("issue", "unique", "number", "a"))
    issues.check(db, repair=True)

    assert db.ttl(entry) == pytest.approx(ttl or math.inf, abs=600)


@pytest.mark.slow
@simulated
async def test_live_writes_cause_no_alarm_and_outlast_a_repair(site, monkeypatch):
    """Records move, expire and go. An entry of `update` outlives its record for a moment."""
    monkeypatch.setattr(_audit, "BATCH_KEYS", 3)
    db, other, chance = site.connect("a"), site.connect("b"), random.Random(1)
    issues, *_ = tracker(kvorum.AsyncTable)
    await issues.prepare(db)

    async def write(key):
        for step in range(25):
            tags = chance.sample("abc", 2)
            if step % 5 == 0:
                await issues.put(other, Issue(key, f"{key} {step}", tags), ttl=chance.choice([None, 0.1]))
            elif step % 12 == 0:
                await issues.delete(other, key)
            else:
                await issues.update(other, key, lambda issue, tags=tags: replace(issue, tags=tags))

    writers, checks = asyncio.gather(*map(write, range(4))), 0
    while not writers.done():
        assert await issues.check(db, repair=True) == []
        checks += 1
    await writers
    assert checks > 2


@simulated
async def test_repair_leaves_an_entry_that_a_writer_has_made_right_meanwhile(site, monkeypatch):
    """The record comes back between the look and the repair."""
    db, (issues, by_number, _) = site.connect("a"), tracker(kvorum.AsyncTable)
    await issues.prepare(db)
    await issues.put(db, Issue(1, "a", []))
    await db.delete(("issue", "record", 1))
    times_left, puts = _audit.times_left, []

    async def beside_a_put(tr, keys):
        if not puts:
            puts.append(await issues.put(site.connect("b"), Issue(1, "a", [])))
        return await times_left(tr, keys)

    monkeypatch.setattr(_audit, "times_left", beside_a_put)
    assert told(await issues.check(db, repair=True)) == {("orphaned", 1, NUMBER): 1}
    assert await by_number.get(db, "a") == Issue(1, "a", [])


def test_feed_gives_records_by_their_keys(db):
    """It goes on from a position of the plain feed, whatever the codec is."""
    issues, *_ = filled(db, first := Issue(1, "a", ["bug"]))
    with issues.commits(db.with_codec("cbor")) as feed, db.commits(("issue", "record")) as plain:
        load, saved = feed.next(timeout=60), plain.next(timeout=60).position
    db.run(lambda tr: (issues.put(tr, Issue(2, "b", [])), issues.delete(tr, 1)))
    with issues.commits(db, after=saved) as feed:
        changes = next(commit.changes for commit in feed if commit.changes)

    assert (load.changes, load.starts_over) == ([kvorum.Change(1, first)], True)
    assert dict(change[:2] for change in changes) == {1: None, 2: Issue(2, "b", [])}


def test_feed_stops_at_an_unreadable_record_unless_it_may_skip_it(db, caplog):
    """The copy then equals a page that skips such records."""
    issues, *_ = filled(db, Issue(1, "a", []), second := Issue(2, "b", []))
    db.set(("issue", "record", 1), "s3cret")
    with issues.commits(db) as feed:
        for _ in range(2):
            with pytest.raises(kvorum.UnreadableRecordError, match=r"record 1 of 'issue' .* after=None"):
                feed.next(timeout=60)
    with issues.commits(db, skip_unreadable=True) as feed:
        assert feed.next(timeout=60).changes == [kvorum.Change(1, None), kvorum.Change(2, second)]

    assert "record 1 of 'issue'" in caplog.text
    assert "s3cret" not in caplog.text


def test_feed_of_a_table_that_is_not_there_empties_no_copy(db):
    """As with a mistyped subspace."""
    with tracker()[0].commits(db) as feed, pytest.raises(kvorum.NotPreparedError):
        feed.next(timeout=60)
