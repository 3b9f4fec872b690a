"""A class that changes gets exact indexes or a refusal, and running code goes on."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Any, Literal
from uuid import UUID

import pytest
from pydantic import BaseModel, RootModel

import kvorum

ONE = UUID(int=1)
RETYPED = [
    (str(ONE), ONE),
    (ONE, str(ONE)),
    (0.1, Decimal("0.1")),
    ("10", Decimal(10)),
    ("2030-01-01", date(2030, 1, 1)),
    ("2030-01-01T00:00:00Z", datetime(2030, 1, 1, tzinfo=UTC)),
    (1, True),
]


class State(StrEnum):
    OPEN = "open"


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store, request):
    return store / request.node.name


def version(*fields, key=int):
    cls = make_dataclass("Thing", [("id", key), *fields])
    return kvorum.Table("thing", cls, key="id"), cls


@pytest.mark.parametrize(("before", "after"), RETYPED)
def test_new_index_waits_for_the_rewrite_of_a_retyped_field(db, before, after):
    """Until then the old code writes. Afterwards it may only read and delete."""
    (old, old_cls), (new, new_cls) = version(("value", type(before))), version(("value", type(after)))
    old.prepare(db)
    old.put(db, old_cls(1, before))
    by_value = new.index("value", unique=True)
    with pytest.raises(ValueError, match=r"record 1 .* Rewrite the table first"):
        new.prepare(db)
    old.put(db, old_cls(1, before))

    new.rewrite(db, "retype", lambda fields: fields)
    new.prepare(db)
    assert by_value.get(db, after) == new_cls(1, after)
    with pytest.raises(kvorum.InvalidRequestError, match="sorts the field 'value' as"):
        old.put(db, old_cls(2, before))
    assert old.delete(db, 1)


@pytest.mark.parametrize(("before", "after"), RETYPED)
def test_indexed_field_keeps_its_type_until_its_index_is_dropped(db, before, after):
    """A lookup would miss the record, and a put would add a duplicate."""
    (old, old_cls), (new, new_cls) = version(("value", type(before))), version(("value", type(after)))
    old.index("value", unique=True)
    old.prepare(db)
    old.put(db, old_cls(1, before))
    by_value = new.index("value", unique=True)
    for call in (
        new.prepare,
        by_value.page,
        by_value.count,
        lambda db: by_value.get(db, after),
        lambda db: new.put(db, new_cls(2, after)),
        lambda db: new.rewrite(db, "retype", lambda fields: fields),
    ):
        with pytest.raises(kvorum.InvalidRequestError, match="drop its indexes and rewrite"):
            call(db)

    by_value.drop(db)
    new.rewrite(db, "retype", lambda fields: fields)
    new.prepare(db)
    assert by_value.get(db, after) == new_cls(1, after)


@pytest.mark.parametrize(
    ("value", "annotation"), [("open", State), ("open", Literal["open"]), ("open", str | None), (1, float)]
)
def test_type_with_the_same_order_keeps_the_index(db, value, annotation):
    """Both versions of the code write."""
    (old, old_cls), (new, _) = version(("value", type(value))), version(("value", annotation))
    old.index("value")
    old.prepare(db)
    by_value = new.index("value")
    new.prepare(db)
    old.put(db, old_cls(1, value))
    new.put(db, new.get(db, 1))

    assert by_value.page(db, value).items == [new.get(db, 1)]


def test_key_keeps_its_type(db):
    """Otherwise a record that is put back would be stored twice."""
    (old, old_cls), (new, new_cls) = version(key=str), version(key=UUID)
    old.prepare(db)
    old.put(db, old_cls(str(ONE)))
    for call in (new.prepare, new.page, lambda db: new.get(db, ONE), lambda db: new.put(db, new_cls(ONE))):
        with pytest.raises(kvorum.InvalidRequestError, match="'id' as str, not as UUID: use a new table"):
            call(db)


def test_prepare_adds_the_types_to_a_definition_without_them(db):
    """The table works before that too."""
    things, cls = version(("value", str))
    db.set(("thing", "definition"), {"format": 1, "key": "id", "indexes": []})
    things.put(db, cls(1, "a"))
    things.prepare(db)

    assert db.get(("thing", "definition"))["types"] == {"id": "number"}


def test_unique_index_that_its_default_breaks_leaves_running_code_writing(db):
    """That code would give the default to each record. A class without the default then gets its index."""
    (old, old_cls), (wrong, _), (right, _) = version(), version(("code", str, "")), version(("code", str | None, None))
    old.prepare(db)
    for key in (1, 2):
        old.put(db, old_cls(key))
    wrong.index("code", unique=True)
    with pytest.raises(kvorum.DuplicateError):
        wrong.prepare(db)

    for key in (1, 3, 4):
        old.put(db, old_cls(key))
    by_code = right.index("code", unique=True)
    right.prepare(db)
    assert by_code.count(db, None) == 4


def test_older_code_keeps_nested_fields_of_a_record_that_it_cannot_read(db):
    """Also in lists and dicts."""
    short, full = make_dataclass("Short", [("city", str)]), make_dataclass("Full", [("city", str), ("zip", str, "")])
    (old, old_cls), (new, new_cls) = (
        version(("state", state), ("home", cls | None), ("past", list[cls]), ("named", dict[str, cls]))
        for state, cls in [(Literal["open"], short), (Literal["open", "held"], full)]
    )
    new.prepare(db)
    new.put(db, new_cls(1, "held", full("a", "1"), [full("b", "2")], {"x": full("c", "3"), "y": full("d", "4")}))
    old.put(db, old_cls(1, "open", short("e"), [short("b")], {"x": short("f")}))

    assert new.get(db, 1) == new_cls(1, "open", full("e", "1"), [full("b", "2")], {"x": full("f", "3")})


class Home(BaseModel):
    city: str


class Tags(RootModel[dict[str, int]]):
    pass


class Open(BaseModel, extra="allow"):
    city: str = ""


@dataclass
class Box[T]:
    tags: dict[str, int]
    item: T | None = None


class Tagged(BaseModel):
    inner: dict[str, int]


class Housed(BaseModel):
    inner: Home


@pytest.mark.parametrize(
    ("annotation", "holding"),
    [
        (dict[str, int], dict),
        (Tags, Tags),
        (Open, Open.model_validate),
        (Home | dict[str, int], dict),
        (Home | Any, dict),
        (tuple[Home, dict[str, int]], lambda tags: (Home(city="a"), tags)),
        (Box[Home], Box),
        (Tagged | Housed, lambda tags: Tagged(inner=tags)),
    ],
)
def test_put_over_an_unreadable_record_brings_back_no_key_of_a_dict(db, annotation, holding):
    """The new class can't read the old record, which lacks a required field."""
    (old, old_cls), (new, new_cls) = version(("tags", annotation)), version(("tags", annotation), ("name", str))
    old.prepare(db)
    old.put(db, old_cls(1, holding({"admin": 1})))
    new.put(db, new_cls(1, holding({"user": 2}), "a"))

    assert new.get(db, 1) == new_cls(1, holding({"user": 2}), "a")


@pytest.mark.parametrize(
    ("annotation", "holding"),
    [
        (lambda cls: cls | str | list[int], lambda _, home: home),
        (lambda cls: tuple[cls, ...], lambda _, home: (home,)),
        (lambda cls: RootModel[dict[str, cls]], lambda cls, home: RootModel[dict[str, cls]]({"x": home})),
        (lambda cls: RootModel[list[cls]], lambda cls, home: RootModel[list[cls]]([home])),
    ],
)
def test_put_over_an_unreadable_record_keeps_newer_fields_in_unions_tuples_and_root_models(db, annotation, holding):
    """The old class can't read the new record, whose state it does not know."""
    short, full = make_dataclass("Short", [("city", str)]), make_dataclass("Full", [("city", str), ("zip", str, "")])
    old, old_cls = version(("state", Literal["open"]), ("home", annotation(short)))
    new, new_cls = version(("state", Literal["open", "held"]), ("home", annotation(full)))
    new.prepare(db)
    new.put(db, new_cls(1, "held", holding(full, full("a", "1"))))
    old.put(db, old_cls(1, "open", holding(short, short("b"))))

    assert new.get(db, 1) == new_cls(1, "open", holding(full, full("b", "1")))
