"""
A table stores each record that pydantic's own round trip gives back equal, and its indexes find that record.

test_table_rules.py judges what a table must refuse. This judge keeps a refusal from standing in for a repair.
"""

# ruff: noqa: PT017 - a put may return or raise, and the judge decides whether that was right

import dataclasses
import enum
import random
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple

import pydantic
import pytest
from pydantic import AfterValidator, PlainSerializer

import kvorum

REQUIRED = object()
NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


class Absent(enum.Enum):
    ABSENT = "<absent>"


class NotGiven:
    """A marker that has no JSON."""

    def __deepcopy__(self, memo):
        return self


class Unset(pydantic.BaseModel, frozen=True):
    """A marker that writes itself as text."""

    @pydantic.model_serializer
    def _write(self):
        return "~unset~"


class Meter(enum.StrEnum):
    CALLS = "calls"


class Color(enum.Enum):
    RED = "red"


class Low(enum.IntEnum):
    ONE = 1


class High(enum.IntEnum):
    ONE = 1


class Safe(str):
    __slots__ = ()


class Point(NamedTuple):
    x: int
    y: int


@dataclasses.dataclass
class Pet:
    name: str


class Generated(pydantic.BaseModel, populate_by_name=True):
    """As in generated SDKs, its serializer writes the aliases unasked."""

    from_: str = pydantic.Field(alias="from")
    next_: Generated | None = pydantic.Field(None, alias="next")

    @pydantic.model_serializer(mode="wrap")
    def _write(self, handler):
        return {name.rstrip("_"): value for name, value in handler(self).items()}


class OneOf(pydantic.BaseModel):
    """Its validator sees which members are given."""

    card: str | None = None
    iban: str | None = None

    @pydantic.model_validator(mode="after")
    def _has_one(self):
        assert len(self.model_fields_set) == 1
        return self


def by_name(text, info):
    return text.upper() if info.field_name else text.lower()


def by_others(text, info):
    return text if info.data else text.lower()


class Kind(NamedTuple):
    annotation: Any
    default: Any
    values: tuple
    has_index: bool = True
    exception: str = ""
    """Why a table may refuse the first value, although pydantic gives it back equal."""


NOT_GIVEN = NotGiven()
KINDS = [
    Kind(int, 7, (1, True, Low.ONE, 2.0, "3")),
    Kind(str, "EUR", ("a", Meter.CALLS, Safe("b"), Color.RED)),
    Kind(Decimal, 0, (Decimal("9.90"), 5)),
    Kind(Decimal, 0.1, (Decimal("0.2"), 0.3)),
    Kind(float, 0, (0.5, Decimal("0.25"), Decimal("0.1"))),
    Kind(str, None, ("a",)),
    Kind(Annotated[str | None, AfterValidator(str.strip)], None, ("a",)),
    Kind(Annotated[int, pydantic.Field(gt=0)], 0, (1, -1)),
    Kind(Annotated[str, AfterValidator(str.lower)], "ABC", ("a", "B")),
    Kind(Annotated[str, AfterValidator(by_name)], REQUIRED, ("NO",)),
    Kind(Annotated[str, AfterValidator(by_others)], REQUIRED, ("Ana",)),
    Kind(int | Literal[Absent.ABSENT] | None, Absent.ABSENT, (1, None)),
    Kind(str | Literal[Absent.ABSENT], Absent.ABSENT, ("a",)),
    Kind(int, NOT_GIVEN, (1,)),
    Kind(int | pydantic.MISSING, pydantic.MISSING, (1,)),
    Kind(str | Unset, Unset(), ("a",)),
    Kind(list[str] | Literal[Absent.ABSENT], Absent.ABSENT, (["a"],)),
    Kind(bool, 0, (True,)),
    Kind(Annotated[date, PlainSerializer(date.isoformat)], None, (NOON.date(),)),
    Kind(pydantic.SecretStr, "", (pydantic.SecretStr("other"),), False),
    Kind(Meter, "calls", (Meter.CALLS,)),
    Kind(Color, "red", (Color.RED,)),
    Kind(date, "2030-01-01", (NOON.date(),)),
    Kind(time, time(9), (time(12, 30), time(12, 30, tzinfo=UTC))),
    Kind(Annotated[time, PlainSerializer(lambda at: f"{at:%H:%M}")], REQUIRED, (time(12, 30), time(1, 2, 3))),
    Kind(Annotated[Decimal, PlainSerializer(float)], REQUIRED, (Decimal("9.90"),)),
    Kind(
        Annotated[datetime, AfterValidator(lambda at: at.astimezone(UTC))],
        REQUIRED,
        (NOON.astimezone(timezone(timedelta(hours=2))),),
    ),
    Kind(pydantic.Base64Bytes, b"abc", (b"YWJj", b"a")),
    Kind(pydantic.HttpUrl, "https://example.com", (pydantic.HttpUrl("https://example.org"),)),
    Kind(PurePosixPath, "a/b", (PurePosixPath("c"),)),
    Kind(IPv4Address, REQUIRED, (IPv4Address("192.0.2.1"),)),
    Kind(list[int], None, ([1, True], [Low.ONE], (1,))),
    Kind(list[float], REQUIRED, ([Decimal("0.5")],)),
    Kind(list[time], REQUIRED, ([time(9), time(10)],)),
    Kind(Sequence[str], (), (["a"], ("a",))),
    Kind(set[int], frozenset(), ({1}, frozenset({2}))),
    Kind(tuple[int, int], REQUIRED, (Point(1, 2), [1, 2]), False),
    Kind(dict[str, int], None, (Counter("aab"), OrderedDict(a=1), defaultdict(int, a=1), {Meter.CALLS: 1}), False),
    Kind(Any, Decimal(1), (Meter.CALLS, Counter("a"), (1,), NOT_GIVEN), False),
    Kind(pydantic.SecretStr, pydantic.SecretStr("none"), (pydantic.SecretStr("other"),), False),
    Kind(Generated, REQUIRED, (Generated(from_="a"), Generated(from_="b", next_=Generated(from_="c"))), False),
    Kind(dict[str, int] | pydantic.BaseModel, REQUIRED, ({"a": 1},), False),
]
EXCEPTIONS = [
    Kind(Low | High, REQUIRED, (High.ONE,), exception="it would come back as a member of another enum"),
    Kind(pydantic.FutureDate, REQUIRED, (date.max,), exception="one day, no read would accept the record"),
    Kind(pydantic.Json[Pet], REQUIRED, (Pet("Rex"),), exception="older code would drop newer members inside the text"),
]
WRAPPERS = {
    "plain": (lambda cls: cls, lambda value: value),
    "optional": (lambda cls: cls | None, lambda value: value),
    "list": (lambda cls: list[cls], lambda value: [value, value]),
    "dict": (lambda cls: dict[str, cls], lambda value: defaultdict(None, a=value)),
}


def make_class(is_pydantic, fields):
    """The fields are pairs of an annotation and a default, by name."""
    if is_pydantic:
        pairs = {name: (annotation, ... if each is REQUIRED else each) for name, (annotation, each) in fields.items()}
        return pydantic.create_model("Thing", **pairs)
    return dataclasses.make_dataclass(
        "Thing",
        [(name, annotation, *([] if each is REQUIRED else [each])) for name, (annotation, each) in fields.items()],
        kw_only=True,
    )


def build(cls, **values):
    """As a program that assigns the values: nothing validates them."""
    return cls.model_construct(**values) if issubclass(cls, pydantic.BaseModel) else cls(**values)


class Case:
    """A class with some kinds, at the top or inside one column. Each has a number first, for `by_others`."""

    def __init__(self, chance, kinds, currency="EUR"):
        self.kinds = {f"f{number}": kind for number, kind in enumerate(kinds)}
        fields = {"id": (int, REQUIRED), "currency": (str, currency)}
        fields |= {name: (kind.annotation, kind.default) for name, kind in self.kinds.items()}
        self.cls = self.inner = make_class(chance.random() < 0.5, fields)
        self.wrapper = chance.choice([None, None, *WRAPPERS])
        if self.wrapper:
            outer = {"id": (int, REQUIRED), "inner": (WRAPPERS[self.wrapper][0](self.inner), REQUIRED)}
            self.cls = make_class(chance.random() < 0.5, outer)

    def record(self, values):
        inner = build(self.inner, id=17, **values)
        return build(self.cls, id=17, inner=WRAPPERS[self.wrapper][1](inner)) if self.wrapper else inner

    def some_values(self, chance):
        chosen = {name: kind for name, kind in self.kinds.items() if kind.default is REQUIRED or chance.random() < 0.5}
        return {name: chance.choice(kind.values) for name, kind in chosen.items()}

    def innermost(self, record):
        held = record.inner if self.wrapper else record
        return held[0] if self.wrapper == "list" else held["a"] if self.wrapper == "dict" else held

    def indexes(self, table):
        for name, kind in self.kinds.items():
            if kind.has_index and self.wrapper not in ("list", "dict"):
                is_list = isinstance(kind.values[0], list | set)
                yield name, is_list, table.index(f"{'inner.' if self.wrapper else ''}{name}{'[]' if is_list else ''}")


def pydantic_gives_back(record):
    adapter = pydantic.TypeAdapter(type(record))
    for without_defaults in (False, True):
        with suppress(ValueError, TypeError):
            text = adapter.dump_json(record, round_trip=True, exclude_defaults=without_defaults, warnings=False)
            if adapter.validate_json(text) == record:
                return True
    return False


def judge(db, seed, kinds):
    """Each put replaces the record before it, so a value also goes back to its default."""
    chance = random.Random(seed)
    case, later = Case(chance, kinds), Case(random.Random(seed), kinds, currency="NOK")
    table, stored = kvorum.Table("thing", case.cls, key="id"), None
    indexes = [*case.indexes(table)]
    table.prepare(db)
    for step in range(6):
        record = case.record(values := case.some_values(chance))
        try:
            table.put_many(db, [record])
            stored = record
        except (TypeError, ValueError) as error:
            assert not pydantic_gives_back(record), f"a needless refusal of {values}: {error}"
            assert "record 17" in str(error)
            assert any(name in str(error) for name in values), f"the error names no field that was given: {error}"
        if step == 3:
            table.rewrite(db, "same", dict)
        read = table.get(db, 17)
        assert read == stored
        for name, is_list, index in indexes if read else ():
            held = getattr(case.innermost(read), name)
            for value in (held if isinstance(held, Collection) else ()) if is_list else [held]:
                assert (index.page(db, value).items, index.count(db, value)) == ([read], 1), (name, value)
    assert table.check(db) == []
    if stored:
        read = kvorum.Table("thing", later.cls, key="id").get(db, 17)
        assert later.innermost(read).currency == "EUR", "a default that comes back equal must be stored"


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.mark.slow
@pytest.mark.extended(after=2)
@pytest.mark.parametrize("seed", range(10))
def test_what_pydantic_gives_back_equal_is_stored_and_found(store, seed):
    """Each seed tries every kind, beside two others."""
    kinds = random.Random(seed).sample(KINDS, len(KINDS))
    for start in range(0, len(kinds), 3):
        judge(store / seed / start, seed * len(kinds) + start, kinds[start : start + 3])


@pytest.mark.parametrize("kind", EXCEPTIONS, ids=lambda kind: kind.exception)
def test_exceptions_are_refused(store, kind):
    """A refusal that is not listed here needs a record that pydantic changes too."""
    cls = make_class(False, {"id": (int, REQUIRED), "value": (kind.annotation, REQUIRED)})
    record, db = cls(id=1, value=kind.values[0]), store / kind.exception
    assert pydantic_gives_back(record)

    with pytest.raises(TypeError):  # noqa: PT012 - the class or the record may be refused
        table = kvorum.Table("thing", cls, key="id")
        table.prepare(db)
        table.put(db, record)


def test_defaults_that_a_model_validator_objects_to_are_left_out(store):
    """The update then reads one member as set, as the program had it."""
    cls = make_class(False, {"id": (int, REQUIRED), "pay": (OneOf, REQUIRED)})
    table = kvorum.Table("payment", cls, key="id")
    table.prepare(store)
    table.put(store, cls(id=1, pay=OneOf(card="a")))
    table.update(store, 1, lambda record: dataclasses.replace(record, pay=OneOf(iban="b")))

    assert table.get(store, 1) == cls(id=1, pay=OneOf(iban="b"))


@pytest.mark.parametrize(
    ("annotation", "default", "converted"),
    [
        (Decimal, 0, Decimal(0)),
        (Decimal, 9.99, Decimal("9.99")),
        (Color, "red", Color.RED),
        (date, "2030-01-01", NOON.date()),
        (pydantic.HttpUrl, "https://example.com", pydantic.HttpUrl("https://example.com")),
        (pydantic.Base64Bytes, b"abc", b"abc"),
        (str | Literal[Absent.ABSENT] | None, Absent.ABSENT, None),
        (list[Color], ("red",), [Color.RED]),
    ],
)
def test_index_takes_a_default_as_its_field_converts_it(store, request, annotation, default, converted):
    """One lookup finds the records of older code, those with the default, and those with the converted value."""
    fields, db, is_list = {"id": (int, REQUIRED)}, store / request.node.name, isinstance(converted, list)
    old, new = make_class(False, fields), make_class(False, fields | {"value": (annotation, default)})
    before, after = (kvorum.Table("thing", cls, key="id") for cls in (old, new))
    before.prepare(db)
    before.put(db, old(id=1))
    after.put(db, new(id=2))
    index = after.index("value[]" if is_list else "value")
    after.prepare(db)
    before.put_many(db, [old(id=2), old(id=3)])
    after.put_many(db, [new(id=4), new(id=5, value=converted)])

    for value in converted if is_list else (default, converted):
        assert [record.id for record in index.page(db, value).items] == [1, 2, 3, 4, 5]
    assert after.check(db) == []


def test_marker_for_absent_is_never_a_duplicate(store):
    """As None is not."""
    cls = make_class(True, {"id": (int, REQUIRED), "email": (str | Literal[Absent.ABSENT], Absent.ABSENT)})
    table = kvorum.Table("user", cls, key="id")
    by_email = table.index("email", unique=True)
    table.prepare(store)
    table.put_many(store, [cls(id=1), cls(id=2)])

    assert by_email.page(store, Absent.ABSENT).items == [cls(id=1), cls(id=2)]


def test_batches_take_tuples_and_name_an_unfit_record(store):
    """`itertools.batched` gives tuples. The error shows no value."""
    cls = make_class(False, {"id": (int, REQUIRED), "count": (int, 0)})
    table = kvorum.Table("batch", cls, key="id")
    table.prepare(store)
    table.put_many(store, (cls(id=1), cls(id=2)))
    with pytest.raises(ValueError, match=r"the record 4 cannot be stored: .*\(count: int_parsing\)\. Change") as caught:
        table.put_many(store, (cls(id=3), cls(id=4, count="s3cret")))

    assert "s3cret" not in f"{caught.value} {caught.value.__context__}"
    assert table.get_many(store, (2, 3)) == [cls(id=2), None]
    assert table.delete_many(store, (1, 2, 3)) == 2


def test_error_for_a_table_class_of_sqlmodel_names_the_way_out(store):
    """Such a class validates nothing, so it reads a time as text."""

    class Hero(pydantic.BaseModel):
        model_config = {"table": True}
        id: int
        at: Any

    table = kvorum.Table("hero", Hero, key="id")
    table.prepare(store)
    with pytest.raises(TypeError, match=r"record 1 .* 'at' .* use a class without table=True"):
        table.put(store, Hero(id=1, at=NOON))


class Price(pydantic.BaseModel):
    """Its validator refuses the default if it sees no amount."""

    id: int
    amount: int | None = None
    currency: str | None = "EUR"

    @pydantic.field_validator("currency")
    @classmethod
    def _has_amount(cls, currency, info):
        assert currency is None or info.data.get("amount")
        return currency


def test_a_validator_that_needs_other_fields_does_not_turn_a_lookup_of_the_default_into_one_of_none(kvorum_db):
    """Without its record, the validator can't tell whether the field reads its default."""
    prices = kvorum.Table("price", Price, key="id")
    by_currency = prices.index("currency")
    prices.prepare(kvorum_db)
    prices.put_many(kvorum_db, [Price(id=1, amount=5), Price(id=2, currency=None)])

    assert by_currency.page(kvorum_db, "EUR").items == [Price(id=1, amount=5)]


class Painted(pydantic.BaseModel, use_enum_values=True, validate_default=True):
    id: int
    color: Color = Color.RED


def test_an_index_on_a_new_field_takes_a_validated_default_as_a_read_gives_it(kvorum_db):
    """The class reads the value of the enum, and not the member that it declares."""
    before = make_class(is_pydantic=False, fields={"id": (int, REQUIRED)})
    older, newer = kvorum.Table("thing", before, key="id"), kvorum.Table("thing", Painted, key="id")
    by_color = newer.index("color")
    older.prepare(kvorum_db)
    older.put(kvorum_db, before(id=1))
    newer.prepare(kvorum_db)

    assert by_color.page(kvorum_db, "red").items == [Painted(id=1)]
