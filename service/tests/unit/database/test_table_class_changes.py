"""A class that changes gets exact indexes or a refusal, and running code goes on."""

import itertools
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    HttpUrl,
    PlainSerializer,
    PlainValidator,
    RootModel,
    model_serializer,
    model_validator,
)
from pydantic.json_schema import SkipJsonSchema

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


def laid_out(inside, *fields):
    """A table, and a function that makes its record. The fields are the record's own, or inside one of its fields."""
    if not inside:
        table, cls = version(*fields)
        return table, lambda *values: cls(1, *values)
    part = make_dataclass("Part", fields)
    table, cls = version(("part", part))
    return table, lambda *values: cls(1, part(*values))


@dataclass(frozen=True)
class Short:
    city: str


@dataclass(frozen=True)
class Full:
    city: str
    zip: str = ""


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


class Flat(BaseModel):
    """Its JSON has the keys of its dict, and not its field."""

    tags: dict[str, int]

    @model_serializer
    def flatten(self):
        return self.tags

    @model_validator(mode="before")
    @classmethod
    def nest(cls, given):
        return given if "tags" in given else {"tags": given}


class Sparse[T](BaseModel):
    """Its JSON lacks the fields that are None."""

    item: T | None = None

    @model_serializer(mode="wrap")
    def omit(self, write) -> dict[str, Any]:
        return {name: value for name, value in write(self).items() if value is not None}


class Pair[T](NamedTuple):
    tags: dict[str, int]
    item: T


class Keyed[T](TypedDict):
    item: T


def hide_item(schema):
    del schema["properties"]["item"]


class Documented[T](BaseModel, json_schema_extra=hide_item, extra="allow"):
    item: T
    mark: Literal[b"\xff"] | None = None


def pairs(validator, item=int):
    """A list of pairs, whose JSON is an object."""
    read = validator(lambda given: [*dict(given).items()])
    return Annotated[list[tuple[str, item]], read, PlainSerializer(dict)]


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
        (dict[Annotated[str, Field(pattern="[a-z]")], int], dict),
        (Flat, Flat.model_validate),
        (Sparse[int], lambda tags: Sparse[int](item=tags.get("admin"))),
        (pairs(BeforeValidator), lambda tags: [*tags.items()]),
        (pairs(PlainValidator), lambda tags: [*tags.items()]),
    ],
)
@pytest.mark.parametrize("inside", [False, True])
def test_put_over_an_unreadable_record_brings_back_no_key_of_a_dict(db, annotation, holding, inside):
    """The new class can't read the old record, which lacks a required field."""
    old, old_record = laid_out(inside, ("tags", annotation))
    new, new_record = laid_out(inside, ("tags", annotation), ("name", str))
    old.prepare(db)
    old.put(db, old_record(holding({"admin": 1})))
    new.put(db, new_record(holding({"user": 2}), "a"))

    assert new.get(db, 1) == new_record(holding({"user": 2}), "a")


@pytest.mark.parametrize(
    ("annotation", "holding"),
    [
        (lambda cls: cls | str | list[int], lambda _, home: home),
        (lambda cls: tuple[cls, ...], lambda _, home: (home,)),
        (lambda cls: RootModel[dict[str, cls]], lambda cls, home: RootModel[dict[str, cls]]({"x": home})),
        (lambda cls: RootModel[list[cls]], lambda cls, home: RootModel[list[cls]]([home])),
        (lambda cls: cls | HttpUrl, lambda _, home: home),
        (lambda cls: SkipJsonSchema[cls], lambda _, home: home),
        (lambda cls: Box[cls], lambda _, home: Box({}, home)),
        (lambda cls: Box[list[cls]], lambda _, home: Box({}, [home])),
        (lambda cls: Sparse[cls], lambda cls, home: Sparse[cls](item=home)),
        (lambda cls: Documented[cls], lambda cls, home: Documented[cls](item=home)),
        (lambda cls: Pair[cls], lambda _, home: Pair({}, home)),
        (lambda cls: Keyed[cls], lambda _, home: {"item": home}),
    ],
)
@pytest.mark.parametrize("inside", [False, True])
def test_put_over_an_unreadable_record_keeps_newer_fields_at_any_depth(db, annotation, holding, inside):
    """The old class can't read the new record, whose state it does not know."""
    old, old_record = laid_out(inside, ("state", Literal["open"]), ("home", annotation(Short)))
    new, new_record = laid_out(inside, ("state", Literal["open", "held"]), ("home", annotation(Full)))
    new.prepare(db)
    new.put(db, new_record("held", holding(Full, Full("a", "1"))))
    old.put(db, old_record("open", holding(Short, Short("b"))))

    assert new.get(db, 1) == new_record("open", holding(Full, Full("b", "1")))


@pytest.mark.parametrize(
    ("of_card", "of_bank"),
    [([("number", str)], [("iban", str)]), ([("kind", Literal["a", "c"])], [("kind", Literal["b", "d"])])],
)
def test_put_over_an_unreadable_record_tells_the_members_of_a_union_apart(db, of_card, of_bank):
    """A card gains a field that a bank has already. The members differ in a required field, or in a tag."""
    owner = ("owner", str, "")
    short, full = make_dataclass("Short", of_card), make_dataclass("Full", [*of_card, owner])
    bank = make_dataclass("Bank", [*of_bank, owner])
    old, old_record = laid_out(True, ("state", Literal["open"]), ("pays", list[short | bank]))
    new, new_record = laid_out(True, ("state", Literal["open", "held"]), ("pays", list[full | bank]))
    new.prepare(db)
    new.put(db, new_record("held", [full("a", "ana"), bank("b", "bo")]))
    old.put(db, old_record("open", [short("a"), short("a")]))

    assert new.get(db, 1) == new_record("open", [full("a", "ana"), full("a")])


def test_put_over_an_unreadable_record_finds_a_moved_item(db):
    """The old class spells the item differently: with a default, and in another order."""
    short = make_dataclass("Short", [("floor", int, 0), ("city", str, "")])
    old, old_cls = version(("state", Literal["open"]), ("past", list[short]))
    new, new_cls = version(("state", Literal["open", "held"]), ("past", list[Full]))
    new.prepare(db)
    new.put(db, new_cls(1, "held", [Full("a", "1"), Full("b", "2")]))
    old.put(db, old_cls(1, "open", [short(city="b")]))

    assert new.get(db, 1) == new_cls(1, "open", [Full("b", "2")])


@pytest.mark.parametrize("rewrites", [False, True])
def test_items_of_a_set_keep_their_own_newer_fields(db, rewrites):
    """The old class orders the set by other hashes."""
    (old, _), (new, new_cls) = version(("homes", set[Short])), version(("homes", set[Full]))
    record = new_cls(1, {Full(f"city {n}", str(n)) for n in range(20)})
    new.prepare(db)
    new.put(db, record)
    if rewrites:
        old.rewrite(db, "nothing", lambda fields: fields)
    else:
        old.put(db, old.get(db, 1))

    assert new.get(db, 1) == record


def test_dict_that_replaces_a_model_gets_none_of_its_newer_fields(db):
    """They would be read as keys of the dict."""
    (old, old_cls), (new, new_cls) = (version(("home", cls | dict[Literal["zip", "x"], str])) for cls in (Short, Full))
    new.prepare(db)
    new.put(db, new_cls(1, Full("a", "1")))
    old.put(db, old_cls(1, {"x": "b"}))

    assert old.get(db, 1) == old_cls(1, {"x": "b"})


def test_put_is_refused_if_what_it_keeps_would_be_unreadable(db):
    """A validator takes the stored key, and the class refuses its value."""
    (old, old_cls), (new, new_cls) = (version(("tags", pairs(BeforeValidator, item))) for item in (str, int))
    old.prepare(db)
    old.put(db, old_cls(1, [("admin", "yes")]))
    with pytest.raises(ValueError, match="delete the record first"):
        new.put(db, new_cls(1, [("user", 2)]))
    assert old.get(db, 1) == old_cls(1, [("admin", "yes")])

    new.delete(db, 1)
    new.put(db, new_cls(1, [("user", 2)]))
    assert new.get(db, 1) == new_cls(1, [("user", 2)])


@pytest.mark.parametrize(
    ("collection", "annotation", "values"),
    [
        (set, tuple[int, ...], [*itertools.permutations(range(4)), (1,), (1, 1)]),
        (set, frozenset[int], [frozenset([8 * n + 8, 8 * n, 8 * n + 16]) for n in range(20)]),
        (list, Annotated[str, AfterValidator(str.lower)], ["A", "a", "B", "c"]),
    ],
)
def test_items_that_look_alike_keep_their_own_newer_fields(db, collection, annotation, values):
    """They differ in the order of a tuple, hold sets themselves, or become equal by the old class's validator."""
    short = make_dataclass("Short", [("value", annotation)], frozen=True)
    full = make_dataclass("Full", [("value", str if collection is list else annotation), ("note", int)], frozen=True)
    (old, _), (new, new_cls) = version(("items", collection[short])), version(("items", collection[full]))
    new.prepare(db)
    new.put(db, new_cls(1, collection(full(value, note) for note, value in enumerate(values))))
    old.put(db, old.get(db, 1))

    notes = {item.note: item.value for item in new.get(db, 1).items}
    assert notes == {note: value.lower() if collection is list else value for note, value in enumerate(values)}


def test_set_that_shrinks_for_older_code_keeps_the_newer_fields_of_its_other_items(db):
    """Two items differ only in a newer field, so the old class reads them as one."""
    (old, _), (new, new_cls) = version(("homes", set[Short])), version(("homes", set[Full]))
    new.prepare(db)
    new.put(db, new_cls(1, {Full("a", "1"), Full("a", "2"), Full("b", "3")}))
    old.put(db, old.get(db, 1))

    assert new.get(db, 1).homes in [{Full("a", zip_code), Full("b", "3")} for zip_code in "12"]


class Renamed(BaseModel):
    id: int
    buyer: str

    @model_validator(mode="before")
    @classmethod
    def rename(cls, given):
        return given | {"buyer": given["customer"]} if "customer" in given else given


def test_old_name_that_a_validator_renames_does_not_undo_a_put(db):
    """The other unknown field stays."""
    old, old_cls = version(("customer", str, "dropped"), ("note", str, ""))
    new = kvorum.Table("thing", Renamed, key="id")
    old.prepare(db)
    old.put(db, old_cls(1, "ana", "kept"))
    new.put(db, Renamed(id=1, buyer="bo"))

    assert new.get(db, 1).buyer == "bo"
    assert old.get(db, 1) == old_cls(1, "dropped", "kept")


class RenamedWithHome(Renamed):
    home: Short


def test_old_name_that_a_validator_renames_stays_in_another_model(db):
    """There it is a field that the class does not know."""
    home = make_dataclass("Home", [("city", str), ("customer", str, "lost")])
    old, old_cls = version(("home", home), ("customer", str, "dropped"))
    new = kvorum.Table("thing", RenamedWithHome, key="id")
    old.prepare(db)
    old.put(db, old_cls(1, home("a", "kept"), "ana"))
    new.put(db, RenamedWithHome(id=1, buyer="bo", home=Short("b")))

    assert new.get(db, 1).buyer == "bo"
    assert old.get(db, 1) == old_cls(1, home("b", "kept"), "dropped")


class Line(BaseModel):
    buyer: str
    count: int = 1
    gift: bool = False

    @model_validator(mode="before")
    @classmethod
    def rename(cls, given):
        return given | {"buyer": given["customer"]} if "customer" in given else given


def test_items_of_three_generations_stay_in_their_places(db):
    """Their stored shapes differ, and a default of one is a stored value of the next."""
    (old, old_cls), (new, _) = version(("lines", list[dict[str, Any]])), version(("lines", list[Line]))
    lines = [{"customer": "a"}, {"customer": "b", "count": 1}, {"customer": "c", "count": 1, "gift": False}]
    old.prepare(db)
    old.put(db, old_cls(1, lines))
    new.rewrite(db, "nothing", lambda fields: fields)

    assert [line.buyer for line in new.get(db, 1).lines] == ["a", "b", "c"]


@pytest.mark.parametrize("awaited", [{"first"}, {"first", "last"}])
def test_old_names_that_a_validator_joins_do_not_undo_a_put(db, awaited):
    """The validator looks for one of the names, or for both."""

    class Joined(BaseModel):
        id: int
        name: str

        @model_validator(mode="before")
        @classmethod
        def join(cls, given):
            return given | {"name": given["first"] + given["last"]} if awaited <= given.keys() else given

    old, old_cls = version(("first", str, ""), ("last", str, ""), ("note", str, ""))
    new = kvorum.Table("thing", Joined, key="id")
    old.prepare(db)
    old.put(db, old_cls(1, "a", "b", "kept"))
    new.put(db, Joined(id=1, name="cd"))

    assert (new.get(db, 1).name, old.get(db, 1).note) == ("cd", "kept")


class Closed(BaseModel, extra="forbid"):
    id: int
    home: Open


class ClosedWithNote(Closed):
    note: str = ""


def test_class_that_forbids_other_fields_keeps_them_beside_a_model_that_allows_them(db):
    """Newer code reads both the kept field and the extra one."""
    old, new = (kvorum.Table("thing", cls, key="id") for cls in (Closed, ClosedWithNote))
    new.prepare(db)
    new.put(db, ClosedWithNote(id=1, home=Open(), note="kept"))
    old.put(db, Closed(id=1, home=Open(floor=5)))

    assert new.get(db, 1) == ClosedWithNote(id=1, home=Open(floor=5), note="kept")


def test_item_that_a_validator_changes_does_not_take_the_place_of_another(db):
    """It reads as the second item is stored, and only the third has a count."""
    line = make_dataclass("Line", [("buyer", Annotated[str, AfterValidator(str.lower)]), ("count", int, 1)])
    (old, _), (new, new_cls) = version(("lines", list[line])), version(("lines", list[dict[str, Any]]))
    lines = [{"buyer": "A", "note": 0}, {"buyer": "a", "note": 1}, {"buyer": "b", "note": 2, "count": 3}]
    new.prepare(db)
    new.put(db, new_cls(1, lines))
    old.put(db, old.get(db, 1))

    assert [line["note"] for line in new.get(db, 1).lines] == [0, 1, 2]
