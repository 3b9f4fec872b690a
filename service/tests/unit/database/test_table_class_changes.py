"""A class that changes gets exact indexes or a refusal, and running code goes on."""

import itertools
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID, uuid4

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
    create_model,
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
def test_put_over_an_unreadable_record_drops_newer_fields_only_with_their_defaults(db, annotation, holding, inside):
    """The old class can't read the new record, whose state it does not know."""
    old, old_record = laid_out(inside, ("state", Literal["open"]), ("home", annotation(Short)))
    new, new_record = laid_out(inside, ("state", Literal["open", "held"]), ("home", annotation(Full)))
    new.prepare(db)
    new.put(db, new_record("held", holding(Full, Full("a", "1"))))
    with pytest.raises(ValueError, match=r"would drop the stored member 'zip' .* delete it first"):
        old.put(db, old_record("open", holding(Short, Short("b"))))

    new.put(db, new_record("held", holding(Full, Full("a"))))
    old.put(db, old_record("open", holding(Short, Short("b"))))
    assert new.get(db, 1) == new_record("open", holding(Full, Full("b")))


@pytest.mark.parametrize(
    ("of_card", "of_bank"),
    [([("number", str)], [("iban", str)]), ([("kind", Literal["a", "c"])], [("kind", Literal["b", "d"])])],
)
@pytest.mark.parametrize("state", ["open", "held"], ids=["readable", "unreadable"])
def test_newer_field_is_unknown_although_another_member_of_the_union_has_it(db, of_card, of_bank, state):
    """A card gains a field that a bank has already. The members differ in a required field, or in a tag."""
    owner = ("owner", str, "")
    short, full = make_dataclass("Short", of_card), make_dataclass("Full", [*of_card, owner])
    bank = make_dataclass("Bank", [*of_bank, owner])
    old, old_record = laid_out(True, ("state", Literal["open"]), ("pays", list[short | bank]))
    new, new_record = laid_out(True, ("state", Literal["open", "held"]), ("pays", list[full | bank]))
    new.prepare(db)
    new.put(db, new_record(state, [full("a", "ana"), bank("b", "ana")]))

    with pytest.raises(ValueError, match="would drop"):
        old.put(db, old_record("open", [short("c"), bank("b", "ana")]))


def test_default_that_two_classes_differ_in_counts_as_a_value(db):
    """The newest class would read the dropped member as another value."""
    later = make_dataclass("Later", [("city", str), ("zip", str, "0000")])
    (old, old_cls), (new, new_cls), (newest, _) = (version(("home", cls)) for cls in (Short, Full, later))
    new.prepare(db)
    new.put(db, new_cls(1, Full("a")))
    newest.prepare(db)
    new.prepare(db)

    with pytest.raises(ValueError, match=r"'zip' inside 'home'.*extra=\"allow\""):
        old.put(db, old_cls(1, Short("b")))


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


def test_put_is_refused_if_what_it_keeps_would_be_unreadable(db):
    """A validator refuses the unknown column, which is no reason to drop it."""
    old, old_cls = version(("buyer", str), ("customer", int))
    new = kvorum.Table("thing", Renamed, key="id")
    old.prepare(db)
    old.put(db, old_cls(1, "ana", 7))
    with pytest.raises(ValueError, match="delete the record first"):
        new.put(db, Renamed(id=1, buyer="bo"))

    assert old.get(db, 1) == old_cls(1, "ana", 7)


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
    assert notes == dict(enumerate(values))


def test_set_that_shrinks_for_older_code_keeps_all_its_items(db):
    """Two items differ only in a newer field, so the old class reads them as one."""
    (old, _), (new, new_cls) = version(("homes", set[Short])), version(("homes", set[Full]))
    new.prepare(db)
    new.put(db, new_cls(1, {Full("a", "1"), Full("a", "2"), Full("b", "3")}))
    old.put(db, old.get(db, 1))

    assert new.get(db, 1).homes == {Full("a", "1"), Full("a", "2"), Full("b", "3")}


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
    new.prepare(db)
    assert new.get(db, 1) == Renamed(id=1, buyer="ana")
    new.put(db, Renamed(id=1, buyer="bo"))

    assert new.get(db, 1).buyer == "bo"
    assert old.get(db, 1) == old_cls(1, "dropped", "kept")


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


def test_forbidden_member_changes_the_reading_of_no_other_column(db):
    """Without their extra members, both members of the union would fit."""
    bare = create_model("Bare", __config__={"extra": "forbid"}, note=(str, ""))
    level = create_model("Level", level=Enum("Level", ["LOW"]))
    strict = create_model("Strict", __config__={"extra": "forbid"}, city=str)
    (old, _), (new, new_cls) = (version(("plan", bare | level), ("home", home)) for home in (strict, Full))
    new.prepare(db)
    new.put(db, new_cls(1, plan := level(level=1), Full("a", "1")))

    assert old.get(db, 1).plan == plan


def test_rename_by_the_manual_loses_no_write_of_two_releases_that_run_together(db):
    """Each release has its fields, the one that it reads, and those that it writes."""
    both = [("customer", str | None, None), ("buyer", str | None, None)]
    releases = [
        (version(("customer", str)), "customer", ["customer"]),
        (version(*both), "customer", ["customer", "buyer"]),
        (version(*both), "buyer", ["customer", "buyer"]),
        (version(("buyer", str)), "buyer", ["buyer"]),
    ]
    names = map(str, itertools.count())
    for deploy, running in enumerate(itertools.pairwise(releases)):
        for (table, cls), _, written in reversed(running):
            table.prepare(db)
            table.put(db, cls(1, **dict.fromkeys(written, name := next(names))))
            assert [getattr(each.get(db, 1), read) for (each, _), read, _ in running] == [name, name]
        if deploy == 0:
            (table, _), *_ = releases[1]
            table.rewrite(db, "copy", lambda fields: fields | {"buyer": fields["customer"]})
            assert table.get(db, 1).buyer == name


def test_new_order_of_a_dict_is_a_change(db):
    """The stored column differs anyway, because its items lack a default."""
    (old, old_cls), (new, _) = (version(("homes", dict[str, cls])) for cls in (Short, Full))
    old.prepare(db)
    old.put(db, old_cls(1, {"a": Short("a"), "b": Short("b")}))
    new.update(db, 1, lambda thing: replace(thing, homes=dict(reversed(thing.homes.items()))))

    assert [*new.get(db, 1).homes] == ["b", "a"]


def test_rewrite_names_the_member_that_keeps_it_from_storing_a_factory_value(db):
    """The nested model has lost one field, and gained another."""
    home = make_dataclass("Home", [("city", str), ("token", UUID, field(default_factory=uuid4))])
    (old, old_cls), (new, _) = (version(("home", cls)) for cls in (Full, home))
    old.prepare(db)
    old.put(db, old_cls(1, Full("a", "1")))
    with pytest.raises(ValueError, match="does not know its member 'zip'"):
        new.rewrite(db, "fill", dict)

    new.rewrite(db, "fill", lambda fields: fields | {"home": {"city": fields["home"]["city"]}})
    assert new.get(db, 1) == new.get(db, 1)
