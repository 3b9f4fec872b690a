"""Makes a random record class in an older and a newer version, and random records of both."""

import dataclasses
import enum
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pydantic

OLD, NEW = 0, 1
REQUIRED, MADE_UP = object(), object()
TEXT = "s3cret"
"""Every text of a record begins with this, so that the judge finds values in errors."""


class Staff(enum.Enum):
    ADMIN = 1


class Guest(enum.Enum):
    VISITOR = 1
    FRIEND = 2


class State(enum.StrEnum):
    PAID = "paid"


@dataclass
class Kind:
    """The type of a field: its annotation and a random value, by version."""

    annotation: Callable[[int], Any]
    value: Callable[[random.Random, int], Any]
    default: Any = REQUIRED
    models: tuple = ()
    """Those whose fields a path can name."""
    has_order: bool = False
    item: Kind | None = None
    """For a list of single values."""


def single(annotation, *values, has_order=True):
    return Kind(lambda _: annotation, lambda chance, _: chance.choice(values), values[0], has_order=has_order)


Lower = Annotated[str, pydantic.AfterValidator(str.lower)]
TEXTS = [f"{TEXT}{end}" for end in "abcA"]
NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
SINGLES = [
    single(int, 0, 1, 2, 3),
    single(int, 5, 6, 7),
    single(str, *TEXTS),
    single(str | None, None, *TEXTS),
    single(float, 0.5, 0.1, 2.0),
    single(Decimal, Decimal(0), Decimal("9.99"), Decimal("0.1")),
    single(datetime, NOON, NOON + timedelta(1)),
    single(Guest, *Guest),
    single(Lower, *TEXTS[:3]),
    Kind(lambda version: (str, Lower)[version], lambda chance, v: chance.choice(TEXTS[: 4 - v]), TEXTS[0], (), True),
    single(Staff | Guest, Staff.ADMIN, Staff.ADMIN, Guest.FRIEND, Guest.FRIEND, Guest.VISITOR, has_order=False),
    single(Any, None, 1, True, TEXTS[0], [1], {"a": 1}, {"b": 1.0}, (1,), State.PAID, has_order=False),
    single(pydantic.SecretStr | None, *[None] * 7, pydantic.SecretStr(TEXTS[0]), has_order=False),
]


def listed(item):
    def some(chance, version):
        return [item.value(chance, version) for _ in range(chance.randint(0, 3))]

    return Kind(lambda version: list[item.annotation(version)], some, [], item=item)


@dataclass
class Member:
    name: str
    kind: Kind
    since: int = OLD
    default: Any = REQUIRED
    """A constant, `REQUIRED` or `MADE_UP`."""
    origin: str = ""
    """Where its default comes from, if not from a constant: "factory" or "code"."""
    old_name: str = ""
    """A field of the older version alone, which this one's alias names."""
    until: int = NEW


@dataclass
class Model:
    members: list[Member]
    extra: str | None
    """None for a dataclass."""
    is_frozen: bool
    classes: dict = field(default_factory=dict)

    def of(self, version):
        return [each for each in self.members if each.since <= version <= each.until]

    def cls(self, version):
        if version not in self.classes:
            self.classes[version] = (self._pydantic if self.extra else self._dataclass)(version)
        return self.classes[version]

    def make(self, chance, version, **given):
        values = {each.name: self._value(each, chance, version) for each in self.of(version)}
        return self.cls(version)(**values | given)

    def _value(self, member, chance, version):
        is_constant = member.default is not REQUIRED and member.default is not MADE_UP
        return member.default if is_constant and chance.random() < 0.6 else member.kind.value(chance, version)

    def _filling(self, version):
        def fill(record):
            for each in self.of(version):
                if each.origin == "code" and getattr(record, each.name) is None:
                    object.__setattr__(record, each.name, uuid4())
            return record

        return fill if any(each.origin == "code" for each in self.of(version)) else None

    def _dataclass(self, version):
        fields = []
        for each in self.of(version):
            is_secret = "SecretStr" in repr(each.kind.annotation(version))
            fields.append((each.name, each.kind.annotation(version), field(**_default(each), compare=not is_secret)))
        namespace = {"__post_init__": fill} if (fill := self._filling(version)) else {}
        return dataclasses.make_dataclass("Thing", fields, namespace=namespace, kw_only=True, frozen=self.is_frozen)

    def _pydantic(self, version):
        fields = {}
        for each in self.of(version):
            alias = pydantic.AliasChoices(each.name, each.old_name) if each.old_name else None
            fields[each.name] = each.kind.annotation(version), pydantic.Field(**_default(each), validation_alias=alias)
        fill = self._filling(version)
        validators = {"fill": pydantic.model_validator(mode="after")(fill)} if fill else {}
        config = {"extra": self.extra, "frozen": self.is_frozen}
        return pydantic.create_model("Thing", __config__=config, __validators__=validators, **fields)


def _default(member):
    if member.origin:
        return {"default_factory": uuid4} if member.origin == "factory" else {"default": None}
    if member.default is REQUIRED:
        return {}
    return {"default_factory": list} if member.default == [] else {"default": member.default}


class Classes:
    """The two versions of one record class. No two of its fields have the same name, except in a union."""

    def __init__(self, chance):
        self.chance, self.names, self.members = chance, (f"f{n}" for n in itertools.count()), {}
        self.root = self.model(2)
        self.root.members.insert(0, Member("id", single(int, 0)))

    def model(self, depth, *, is_frozen=False):
        chance = self.chance
        extra = chance.choice([None, None, "ignore", "forbid", "allow"][: 4 if is_frozen else 5])
        members = [self.member(self.kind(depth, is_frozen), OLD) for _ in range(chance.randint(1, depth + 2))]
        for _ in range(chance.randint(0, 2)):
            members += self.additions(depth, is_frozen, has_aliases=extra in {"ignore", "forbid"})
        self.members |= {each.name: each for each in members}
        return Model(members, extra, is_frozen)

    def member(self, kind, since):
        has_default = self.chance.random() < (0.95 if since else 0.3)
        return Member(next(self.names), kind, since, kind.default if has_default else REQUIRED)

    def additions(self, depth, is_frozen, has_aliases):
        dice, name = self.chance.random(), next(self.names)
        if dice < 0.12:
            kind = Kind(lambda _: UUID | None, lambda chance, _: UUID(int=chance.randrange(4)), has_order=True)
            return [Member(name, kind, NEW, MADE_UP, self.chance.choice(["factory", "code"]))]
        if dice < 0.2 and has_aliases:
            old = Member(next(self.names), SINGLES[1], OLD, 5, until=OLD)
            return [old, Member(name, SINGLES[1], NEW, 5, old_name=old.name)]
        return [self.member(self.kind(depth, is_frozen), NEW)]

    def kind(self, depth, is_frozen):
        if not is_frozen and self.chance.random() < 0.2:
            return listed(self.chance.choice(SINGLES[:10]))
        if is_frozen or not depth or self.chance.random() < 0.55:
            return self.chance.choice(SINGLES[:11] if is_frozen else SINGLES)
        shape = self.chance.choice(["model", "optional", "list", "list", "dict", "set", "union", "unions"])
        inner = self.model(depth - 1, is_frozen=shape == "set")

        def some(chance, version, kind=inner):
            return [kind.make(chance, version) for _ in range(chance.randint(0, 3))]

        match shape:
            case "model":
                return Kind(inner.cls, inner.make, models=(inner,))
            case "optional":
                return Kind(lambda v: inner.cls(v) | None, lambda c, v: next(iter(some(c, v)), None), None, (inner,))
            case "list":
                return Kind(lambda v: list[inner.cls(v)], some, [])
            case "dict":
                return Kind(lambda v: dict[str, inner.cls(v)], lambda c, v: dict(zip(TEXTS, some(c, v), strict=False)))
            case "set":
                return Kind(lambda v: frozenset[inner.cls(v)], lambda c, v: frozenset(some(c, v)))
        union = self.union(inner, self.model(0))
        if shape == "union":
            return union
        return Kind(lambda v: list[union.annotation(v)], lambda c, v: [union.value(c, v) for _ in range(3)], [])

    def union(self, *models):
        """Its members have a tag, or none. One may gain a field that the other has had."""
        if self.chance.random() < 0.5:
            name = next(self.names)
            for model, tag in zip(models, "xy", strict=True):
                model.members.append(Member(name, single(Literal[tag], tag, has_order=False)))
        if (shared := models[1].members[0]).default is not REQUIRED:
            models[0].members.append(dataclasses.replace(shared, since=NEW))
        return Kind(
            lambda v: models[0].cls(v) | models[1].cls(v), lambda c, v: c.choice(models).make(c, v), models=models
        )

    def paths(self, version, model=None):
        """The fields that an index may have."""
        for each in (model or self.root).of(version):
            if each.kind.has_order and each.name != "id":
                yield each.name
            if each.kind.item:
                yield f"{each.name}[]"
            for inner in each.kind.models:
                yield from (f"{each.name}.{path}" for path in self.paths(version, inner))
