"""A read invents nothing, and one bad record harms no other."""

import itertools
import pickle
from dataclasses import asdict, dataclass, field, make_dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest

import kvorum


@dataclass
class User:
    id: int
    name: str


class Role(Enum):
    USER = "user"

    @classmethod
    def any(cls):
        return cls.USER


@dataclass
class Home:
    city: str = "Linz"


@pytest.fixture(scope="module")
def store():
    with kvorum.connect("memory:") as db:
        yield db


@pytest.fixture
def db(store, request):
    """It has a table with two users."""
    db = store / request.node.name
    users = kvorum.Table("user", User, key="id")
    users.prepare(db)
    for user in User(1, "s3cret"), User(2, "bo"):
        users.put(db, user)
    return db


def users_with(annotation, default, **namespace):
    cls = make_dataclass("Newer", [("more", annotation, default)], bases=(User,), namespace=namespace)
    return kvorum.Table("user", cls, key="id"), cls


@pytest.mark.parametrize(
    ("annotation", "factory"),
    [
        (list[str], list),
        (list[str], lambda: ["user"]),
        (list[Role], lambda: [Role.USER]),
        (Decimal, lambda: Decimal("0.5")),
        (Home, Home),
    ],
)
def test_factory_of_a_constant_is_a_default(db, annotation, factory):
    """Each read gets a value of its own."""
    users, cls = users_with(annotation, field(default_factory=factory))
    users.prepare(db)

    assert users.get(db, 1) == cls(1, "s3cret")


def test_default_is_constant_after_its_validation(db):
    """Pydantic converts this one."""
    price = pydantic.Field("1.5", validate_default=True)
    users = kvorum.Table("user", pydantic.create_model("Newer", id=int, price=(Decimal, price)), key="id")

    assert users.get(db, 1).price == Decimal("1.5")


def test_code_may_replace_a_stored_none_only_by_the_same_value_each_time(db):
    """An earlier release has stored None."""
    earlier, cls = users_with(str | None, None)
    earlier.put(db, cls(1, "ana"))
    steady, _ = users_with(str | None, None, __post_init__=fill)
    random, _ = users_with(str | None, None, __post_init__=lambda self: setattr(self, "more", self.more or uuid4().hex))

    assert steady.get(db, 1).more == "ANA"
    with pytest.raises(kvorum.UnreadableRecordError, match="lacks 'more'"):
        random.get(db, 1)


def fill(self):
    self.more = self.more or self.name.upper()


@pytest.mark.parametrize(
    "newer",
    [
        lambda: users_with(UUID, field(default_factory=uuid4)),
        lambda: users_with(Role, field(default_factory=lambda: Role.any())),  # noqa: PLW0108 - a lambda's names count
        lambda: users_with(date, field(default_factory=date.today)),
        lambda: users_with(int, field(default_factory=itertools.count().__next__)),
        lambda: users_with(str | None, None, __post_init__=fill),
    ],
)
def test_value_that_the_class_would_make_up_is_refused_until_a_rewrite_stores_it(db, newer):
    """A program that rewrites before it prepares also starts on an empty database."""
    users, _ = newer()
    by_more = users.index("more")
    for call in (users.prepare, users.page, lambda db: users.get(db, 1)):
        with pytest.raises(kvorum.UnreadableRecordError, match=r"record 1 of 'user' .* lacks 'more'.* rewrite"):
            call(db)

    for each in (db, db / "empty"):
        users.rewrite(each, "fill", dict)
        users.prepare(each)
    assert users.get(db, 1) in by_more.page(db, users.get(db, 1).more).items


def test_a_page_is_a_model_for_a_web_framework(db):
    """FastAPI makes a schema of the type that a view returns, and Flask writes the fields of a dataclass."""
    db.set(("user", "record", 1), "damaged")
    page = kvorum.Table("user", User, key="id").page(db, skip_unreadable=True)
    wanted = {"items": [{"id": 2, "name": "bo"}], "cursor": None}

    assert pydantic.TypeAdapter(kvorum.Page[User]).dump_python(page) == asdict(page) == wanted
    assert [error.key for error in page.unreadable] == [1]


def test_one_record_of_older_code_stops_no_start(db):
    """It is the first one."""
    users, cls = users_with(UUID, field(default_factory=uuid4))
    users.put(db, cls(2, "bo"))
    users.prepare(db)

    assert [error.key for error in users.page(db, skip_unreadable=True).unreadable] == [1]


def test_alias_of_an_old_name_stops_reads_and_a_rewrite_that_would_store_the_default(db):
    """A rewrite that renames the member is the way out."""
    login = pydantic.Field("", validation_alias=pydantic.AliasChoices("login", "name"))
    users = kvorum.Table("user", pydantic.create_model("Newer", id=int, login=(str, login)), key="id")
    for call in (users.page, lambda db: users.rewrite(db, "nothing", dict)):
        with pytest.raises(ValueError, match="has 'name' in place of 'login'"):
            call(db)

    users.rewrite(db, "rename", lambda fields: {"login": fields.pop("name", ""), **fields})
    assert users.get(db, 2).login == "bo"


@pytest.mark.parametrize("by_alias", [False, True])
def test_default_of_an_index_does_not_hide_a_renamed_value(db, by_alias):
    """The first record has the new name already, so only the filling sees the old one."""

    class Newer(pydantic.BaseModel):
        id: int
        login: str = pydantic.Field("", validation_alias=pydantic.AliasChoices("login", "name") if by_alias else None)

        @pydantic.model_validator(mode="before")
        @classmethod
        def rename(cls, given):
            return given if by_alias else {"login": given.get("name", ""), **given}

    users = kvorum.Table("user", Newer, key="id")
    users.put(db, Newer(id=1, login="ana"))
    by_login = users.index("login")
    with pytest.raises(ValueError, match=r"record 2 .* Rewrite the table first"):
        users.prepare(db)

    users.rewrite(db, "rename", lambda fields: {"login": fields.pop("name", ""), **fields})
    users.prepare(db)
    assert by_login.page(db, "bo").items == [Newer(id=2, login="bo")]


def test_default_behind_a_union_is_never_written_into_another_member(db):
    """So a record that older code writes without the field is unreadable, and not missing from lookups unseen."""
    free = make_dataclass("Free", [("name", str)])
    old_paid, paid = (make_dataclass("Paid", [("price", int), *more]) for more in ([], [("seats", int, 1)]))
    old_cls, cls = (make_dataclass("Account", [("id", int), ("plan", free | each)]) for each in (old_paid, paid))
    old, new = (kvorum.Table("account", each, key="id") for each in (old_cls, cls))
    by_seats = new.index("plan.seats")
    new.prepare(db)
    new.put(db, cls(1, free("starter")))
    old.put(db, old_cls(2, old_paid(9)))

    page = by_seats.page(db, None, skip_unreadable=True)
    assert (page.items, [error.key for error in page.unreadable]) == ([cls(1, free("starter"))], [2])
    with pytest.raises(kvorum.UnreadableRecordError, match=r"another 'plan.seats' than its index has"):
        new.get(db, 2)


COPY = b'{"id":2,"name":"s3cret","$sort":{}}'


def refuse(value):
    raise ValueError(value)


def crash(value):
    raise KeyError(value)


@pytest.mark.parametrize("validator", [refuse, crash])
def test_error_names_the_record_but_shows_no_value(db, validator):
    """Neither in its text nor in a cause, also if the validator's own error does."""
    name = pydantic.BeforeValidator(validator)
    cls = pydantic.create_model("Newer", id=int, name=Annotated[str, name])
    users = kvorum.Table("user", cls, key="id")
    with pytest.raises(kvorum.UnreadableRecordError) as read:
        users.get(db, 1)
    with pytest.raises(ValueError, match="record 1 of 'user'") as rewritten:
        users.rewrite(db, "nothing", dict)

    assert pickle.loads(pickle.dumps(read.value)).key == 1
    for error in (read.value, rewritten.value):
        assert "s3cret" not in f"{error} {error.__cause__} {error.__context__}"


@pytest.mark.parametrize(
    "damage", [b"", b"\xff", b"[1]", b'{"id": 1, "name": {"s3cret": 1}}', b'{"id":1,"$sort":7}', COPY]
)
@pytest.mark.parametrize("unique", [False, True])
def test_damaged_record_is_listed_replaced_and_deleted(db, damage, unique):
    """It stops no new index either."""
    users, plain = kvorum.Table("user", User, key="id"), db.with_codec("bytes")
    by_name = users.index("name", unique=unique)
    users.prepare(db)
    plain.set(("user", "record", 1), damage)
    users.index("id", "name")
    users.prepare(db)
    for source in (users, by_name):
        with pytest.raises(kvorum.UnreadableRecordError, match="record 1 of 'user'"):
            source.page(db)
        page = source.page(db, skip_unreadable=True)
        assert (page.items, [error.key for error in page.unreadable]) == ([User(2, "bo")], [1])

    users.put(db, User(1, "cy"))
    assert by_name.page(db).items == [User(2, "bo"), User(1, "cy")]
    plain.set(("user", "record", 1), damage)
    assert (users.delete(db, 1), by_name.page(db).items) == (True, [User(2, "bo")])


def test_entry_leads_only_to_a_record_that_has_its_values(db):
    """A plain write has changed one record, and damaged the entry of the other."""
    users = kvorum.Table("user", User, key="id")
    by_name = users.index("name")
    users.prepare(db)
    db.set(("user", "record", 1), db.get(("user", "record", 1)) | {"name": "cy"})
    db.set(("user", "index", "name", "bo", 2), "no pointer")

    assert by_name.page(db).items == []
