"""A table gives each value back as it was put, or refuses it."""

import enum
import math
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

import kvorum

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
type Amount = int | None


class Level(enum.Enum):
    LOW = 2


class Size(enum.Enum):
    SMALL = 2


@dataclass
class Login:
    password: pydantic.SecretStr = field(compare=False)


class Camel(pydantic.BaseModel, extra="allow"):
    id: int
    is_admin: bool = pydantic.Field(default=False, alias="isAdmin")


@dataclass
class Pet:
    name: str


@dataclass
class Dog(Pet):
    breed: str


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store):
    store.clear("thing")
    return store


def table(db, cls):
    made = kvorum.Table("thing", cls, key="id")
    made.prepare(db)
    return made


def model(**fields):
    return pydantic.create_model("Thing", id=int, **fields)


def plain(**fields):
    return make_dataclass("Thing", [("id", int), *fields.items()])


@pytest.mark.parametrize("make", [plain, model])
def test_any_bytes_are_stored_and_indexed(db, make):
    """Also through a put of older code, and through a rewrite."""
    cls, older = make(digest=bytes, parts=list[bytes], at=datetime), make()
    things = table(db, cls)
    records = [cls(id=-n, digest=each, parts=[each], at=NOON) for n, each in enumerate([b"", b"a", b"a\x80", b"\xff"])]
    for record in records:
        things.put(db, record)
    table(db, older).put(db, older(id=-2))
    by_digest = things.index("digest", unique=True)
    things.prepare(db)
    assert by_digest.page(db).items == records

    things.rewrite(db, "one", lambda fields: fields | {"digest": b"\xfe"} if fields["id"] == 0 else fields)
    assert by_digest.get(db, b"\xfe").id == 0


@pytest.mark.parametrize(
    ("record", "path"),
    [
        (plain(meta=dict[str, Any])(1, {"total": Decimal(1)}), "meta.total"),
        (plain(meta=dict[str, Any])(1, {"limit": math.inf}), "meta.limit"),
        (plain(meta=Any)(1, (1, 2)), "meta"),
        (plain(meta=dict[Any, int])(1, {7: 1}), "meta.7"),
        (plain(levels=set[Level | Size])(1, {Size.SMALL}), "levels.Size.SMALL"),
        (plain(login=Login)(1, Login(pydantic.SecretStr("a"))), "login.password"),
        (Camel.model_validate({"id": 1, "is_admin": True}), "is_admin"),
        (model(pets=list[Pet])(id=1, pets=[Dog("Rex", "pug")]), "pets.0"),
        (model(token=(str, pydantic.Field("", exclude=True)))(id=1, token="a"), "token"),
        (make_dataclass("Thing", [("id", UUID, field(init=False, default_factory=uuid4))])(), "id"),
    ],
)
def test_value_that_would_be_lost_is_refused(db, record, path):
    """The error names the field."""
    with pytest.raises(TypeError, match=f"'{path}' of (Thing|Camel) would be read back"):
        table(db, type(record)).put(db, record)


def test_values_that_only_compare_unequal_are_stored(db):
    """NaN, a time in the hour that a zone has twice, and an int for a float."""
    cls = plain(ratio=float, at=datetime, whole=float)
    twice = datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    things = table(db, cls)
    things.put(db, cls(1, math.nan, twice, 2))

    found = things.get(db, 1)
    assert (math.isnan(found.ratio), found.at.timestamp(), found.whole) == (True, twice.timestamp(), 2)


def test_field_that_the_class_computes_is_indexed(db):
    """Pydantic does not write such a field."""

    @dataclass
    class User:
        id: int
        email: str
        folded: str = field(init=False)

        def __post_init__(self):
            self.folded = self.email.lower()

    users = table(db, User)
    users.put(db, User(1, "Ana@example.com"))
    by_email = users.index("folded", unique=True)
    users.prepare(db)

    assert by_email.get(db, "ana@example.com") == User(1, "Ana@example.com")


@pytest.mark.parametrize(
    ("annotation", "right", "wrong"),
    [
        (NewType("UserId", int), 2, "2"),
        (Amount, 2, "2"),
        (pydantic.PositiveInt | None, 2, "2"),
        (Literal[1, 2], 2, "2"),
        (Level, Level.LOW, "LOW"),
        (pydantic.AwareDatetime, NOON, date(2030, 1, 1)),
    ],
)
def test_lookup_with_another_type_is_refused_behind_any_annotation(db, annotation, right, wrong):
    """It would silently find nothing."""
    cls = model(value=annotation)
    things = kvorum.Table("thing", cls, key="id")
    by_value = things.index("value")
    things.prepare(db)
    things.put(db, cls(id=1, value=right))

    assert by_value.count(db, right) == 1
    with pytest.raises(TypeError, match="'value' holds no"):
        by_value.count(db, wrong)


Lower = Annotated[str, pydantic.AfterValidator(str.lower)]


@pytest.mark.parametrize(
    ("annotation", "given"),
    [
        (Decimal, 9.99),
        (float, Decimal("9.99")),
        (Lower | None, "Ana@Example.COM"),
        (Annotated[str, pydantic.StringConstraints(strip_whitespace=True)], " ana "),
        (pydantic.HttpUrl, "https://example.com"),
        (pydantic.HttpUrl, pydantic.HttpUrl("https://example.com")),
    ],
)
def test_lookup_finds_the_record_that_was_made_with_its_value(db, annotation, given):
    """The field has converted that value."""
    cls = model(value=annotation)
    things = kvorum.Table("thing", cls, key="id")
    by_value = things.index("value", unique=True)
    things.prepare(db)
    things.put(db, cls(id=1, value=given))

    assert by_value.get(db, given) == cls(id=1, value=given)
    if isinstance(given, float | Decimal):
        assert (by_value.count(db, begin=given), by_value.count(db, end=given)) == (1, 0)


def test_key_is_converted_unless_a_record_has_it_as_it_is(db):
    """So a record from before the validator can be deleted, and that spares the newer one."""
    old, new = (pydantic.create_model("User", id=annotation) for annotation in (str, Lower))
    table(db, old).put(db, old(id="Ana"))
    users = table(db, new)
    users.put(db, new(id="Ana"))

    with pytest.raises(kvorum.UnreadableRecordError, match="'id' is read as another key"):
        users.get(db, "Ana")
    assert users.delete(db, "Ana")
    assert users.get(db, "Ana") == users.get(db, "ANA") == new(id="ana")
    assert (users.delete(db, "Ana"), users.count(db)) == (True, 0)


class Early(pydantic.BaseModel):
    id: int
    late: Late


class Late(enum.IntEnum):
    ONE = 1


def test_forward_reference_has_its_type_before_the_first_record_is_made(db):
    """A key whose type 0.13.0 could not tell stays usable."""
    db.set(("thing", "definition"), {"format": 1, "key": "id", "indexes": [], "types": {"id": "other"}})
    things = kvorum.Table("thing", Early, key="id")
    things.index("late")
    things.prepare(db)

    assert db.get(("thing", "definition"))["types"] == {"id": "other", "late": "number"}


Made = Annotated[UUID, pydantic.Field(default_factory=uuid4)]
Renamed = Annotated[int, pydantic.Field(validation_alias=pydantic.AliasChoices("new", "old"))]


@pytest.mark.parametrize(
    ("annotation", "way_out"),
    [
        (model(at=pydantic.FutureDatetime), "use AwareDatetime"),
        (pydantic.Json[Pet], "declare the model itself"),
        (TypedDict("Keyed", {"token": Made}), "use a model"),
        (TypedDict("Keyed", {"new": Renamed}), "use a model"),
        (NamedTuple("Pair", [("token", Made)]), "use a model"),
    ],
)
def test_type_with_which_the_rules_cannot_hold_is_refused(annotation, way_out):
    """At any depth."""
    with pytest.raises(TypeError, match=way_out):
        kvorum.Table("thing", plain(items=list[annotation]), key="id")


def test_index_that_old_values_do_not_fit_leaves_running_code_writing(db):
    """Its ``prepare`` fails, and takes the declaration back."""
    cls, naive = plain(at=datetime), NOON.replace(tzinfo=None)
    running, deployed = table(db, cls), table(db, cls)
    running.put(db, cls(1, naive))
    deployed.index("at")
    with pytest.raises(ValueError, match=r"record 1 .* without a zone"):
        deployed.prepare(db)

    running.put(db, cls(2, naive))
    assert running.count(db) == 2
