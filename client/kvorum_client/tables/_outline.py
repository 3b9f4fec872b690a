"""What the core schema of a class says: which models each field holds, and where a read may differ from the JSON."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pydantic_core import SchemaSerializer, SchemaValidator, core_schema

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._json import as_null, is_same_json, shown, to_text, validated
from kvorum_client.tables._rows import ABSENT
from kvorum_client.tables._values import default_of, fields_of, first_change, is_constant

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from pydantic import TypeAdapter
    from pydantic.fields import FieldInfo

type _Node = Mapping[str, Any]

_AS_JSON: Final[dict[str, Any]] = {"mode": "json", "by_alias": False, "warnings": False, "fallback": as_null}
_FIELDS: Final = ("model-fields", "dataclass-args")
_CHANGING: Final = (
    *("function", "post_init", "custom_init", "validate_default", "validation_alias", "choices"),
    *("to_lower", "to_upper", "strip_whitespace", "str_to_lower", "str_to_upper", "str_strip_whitespace"),
)
"""The keys of a node or its config with which a read may give more than the stored values and constant defaults."""


class Model(NamedTuple):
    """A dataclass or a pydantic model inside a record."""

    defaults: dict[str, Any]
    """For each field that is stored, its constant default or `ABSENT`."""
    aliases: dict[str, list[str]]
    """For each of them, the other members from which pydantic would read it."""
    holders: set[str]
    """The fields that may hold further models."""

    def only(self, names: set[str]) -> Model:
        """The same with fewer fields."""
        kept = [name for name in self.defaults if name in names]
        defaults, aliases = ({name: each[name] for name in kept} for each in (self.defaults, self.aliases))
        return Model(defaults, aliases, self.holders & names)


class Outline:
    """The structure of one class."""

    def __init__(self, cls: Any, adapter: TypeAdapter[Any]) -> None:
        self._root: Any = adapter.core_schema
        self._definitions = {node["ref"]: node for node in self._root.get("definitions", ())}
        self._all = self._below(self._root)
        self._must_be_checkable(cls.__name__)
        self._nodes = {node["cls"]: node for node in _models(self._all)}
        self._columns = {name: self._below(field) for name, field in self._fields(self._root).items()}
        self._alone: dict[tuple[Any, str], tuple[SchemaValidator, SchemaSerializer]] = {}
        self.models = {each: self._model(each) for each in self._nodes}
        for node in _models(self._all):
            self.models[node["cls"]].holders.update(self._holders(node))
        self.heeds_extras = any(map(_heeds_extras, self._all))
        """Whether ignoring all extra members can change a reading: a model keeps them, or they decide a union."""
        self.writes_aliases = any(
            "serialization" in node and any(self.models[each].aliases.values()) for each, node in self._nodes.items()
        )
        """Whether a model with aliases has a serializer of its own, which may write them unasked."""
        self._is_changing = any(map(_is_changing, self._around_fields(self._root)))
        self.watched = self.models[cls].only(self.watched_columns)

    @cached_property
    def watched_columns(self) -> set[str]:
        """The columns whose reading needs a check."""
        return {name for name, inside in self._columns.items() if self._is_changing or any(map(_is_changing, inside))}

    @property
    def watches_models(self) -> bool:
        """Whether that check has to look at the fields of whole models."""
        return self._is_changing or bool(self.watched.holders)

    @cached_property
    def names(self) -> set[str]:
        """The names of all fields, at any depth."""
        return {name for cls in self.models for name in fields_of(cls)}

    def computed(self) -> set[str]:
        """The names of the fields that are not stored."""
        return {name for cls, model in self.models.items() for name in fields_of(cls).keys() - model.defaults}

    def defaults(self) -> dict[str, Any]:
        """By name, the JSON of the constant default that all fields of that name have."""
        return {name: each[0] for name, each in _agreed(self._defaults(self._all, "")).items() if each}

    def nested(self) -> dict[str, list[Any]]:
        """As `Definition.nested`, for this class alone."""
        return _agreed(each for name, inside in self._columns.items() for each in self._defaults(inside, f"{name}."))

    def alone(self, cls: Any, name: str) -> tuple[SchemaValidator, SchemaSerializer]:
        """What reads and writes ``{name: value}`` as a field does. Its code gets no ``info.data``, so it may raise."""
        if (cls, name) not in self._alone:
            node = self._nodes.get(cls, {})
            field, config = self._fields(node).get(name, {"schema": core_schema.any_schema()}), node.get("config")
            one = core_schema.typed_dict_schema({name: core_schema.typed_dict_field(field["schema"])}, config=config)
            given = core_schema.arguments_schema([core_schema.arguments_parameter(name, field["schema"])])
            read, write = (core_schema.definitions_schema(each, [*self._definitions.values()]) for each in (given, one))
            self._alone[cls, name] = SchemaValidator(read, config), SchemaSerializer(write, config)
        return self._alone[cls, name]

    def written(self, cls: Any, name: str, value: Any) -> Any:
        """The JSON of a field's value. None if it has none."""
        try:
            return self.alone(cls, name)[1].to_python({name: value}, **_AS_JSON).get(name)
        except Exception as error:  # noqa: BLE001 - a serializer may raise anything without its record
            pass_on(error)
            return shown(value, as_null)

    def read_back(self, cls: Any, name: str, value: Any) -> Any:
        """What a field reads from the JSON of a value, if that is equal. Otherwise `ABSENT`."""
        try:
            read = validated(self.alone(cls, name)[0], to_text({name: self.written(cls, name, value)}))[1][name]
        except Exception as error:  # noqa: BLE001 - code that misses the other fields raises no ValueError
            pass_on(error)
            return ABSENT if value is None or isinstance(error, ValueError) else value
        return ABSENT if first_change(value, read, by_value=True) else read

    def indexed(self, cls: Any, name: str, value: Any) -> Any:
        """What an index takes for a value. A default that is left out counts as its field converts it, or as None."""
        if value is None or first_change(self.default(cls, name), value) or fields_of(value.__class__):
            return value
        if (read := self.read_back(cls, name, value)) is not ABSENT:
            return read
        held = self._converted(cls, name, value)
        return held if first_change(value, held) else None

    def _must_be_checkable(self, name: str) -> None:
        """Refuse the types with which the rules of tables can't be kept."""
        fields = {id(field["schema"]) for node in _models(self._all) for field in self._fields(node).values()}
        for node in self._all:
            if node.get("now_op") == "future":
                msg = f"a FutureDatetime or FutureDate makes a {name} unreadable later: use AwareDatetime or date"
            elif node.get("type") == "json" and self._has_fields(node):
                msg = f"a table can't see the fields of a model in Json[...]: declare the model itself in {name}"
            elif (id(node) not in fields and _makes_up(node)) or _is_renamed_key(node):
                msg = f"a table can't check a factory or AliasChoices in a TypedDict or a tuple: use a model in {name}"
            else:
                continue
            raise TypeError(msg)

    def _has_fields(self, node: _Node) -> bool:
        return any("fields" in inner for inner in self._below(node))

    def _model(self, cls: Any) -> Model:
        fields = fields_of(cls)
        stored = {name: field for name, field in fields.items() if not field.exclude and field.init is not False}
        aliases = {name: [each for each in _aliases(field) if each not in fields] for name, field in stored.items()}
        return Model({name: self.default(cls, name) for name in stored}, aliases, set())

    def default(self, cls: Any, name: str) -> Any:
        """A constant default as a read gives it."""
        default = default_of(field := fields_of(cls)[name])
        is_validated = field.validate_default or _config(self._nodes.get(cls, {})).get("validate_default")
        return self._converted(cls, name, default) if default is not ABSENT and is_validated else default

    def _converted(self, cls: Any, name: str, value: Any) -> Any:
        try:
            return self.alone(cls, name)[0].validate_python({name: value}, strict=False)[1][name]
        except Exception as error:  # noqa: BLE001 - a validator may raise anything without its record
            pass_on(error)
            return value

    def _holders(self, model: _Node) -> list[str]:
        return [name for name, field in self._fields(model).items() if _models(self._below(field))]

    def _defaults(self, nodes: list[_Node], prefix: str) -> Iterator[tuple[str, Any]]:
        for node in _models(nodes):
            yield from ((prefix + name, default) for name, default in self.models[node["cls"]].defaults.items())

    def _fields(self, model: _Node) -> dict[str, _Node]:
        fields = self._around_fields(model)[-1].get("fields", {})
        return fields if isinstance(fields, dict) else {field["name"]: field for field in fields if "name" in field}

    def _around_fields(self, model: _Node) -> list[_Node]:
        """The nodes from a model down to its list of fields. They include the validators of the whole model."""
        chain = [model]
        while chain[-1].get("type") not in _FIELDS and not chain[-1].get("root_model"):
            if (inner := next(self._children(chain[-1]), None)) is None:
                break
            chain.append(inner)
        return chain

    def _below(self, top: _Node) -> list[_Node]:
        """A node and all nodes inside it, each once."""
        found, seen = [top], {id(top)}
        for node in found:
            for inner in self._children(node):
                if id(inner) not in seen:
                    seen.add(id(inner))
                    found.append(inner)
        return found

    def _children(self, node: _Node) -> Iterator[_Node]:
        if node.get("type") == "definition-ref":
            yield self._definitions[node["schema_ref"]]
        for key in sorted(node, key="schema".__ne__):
            if key in ("fields", "choices", "steps"):
                yield from _flat([*node[key].values()] if isinstance(node[key], dict) else node[key])
            elif key.endswith("schema"):
                yield from _flat(node[key])


def _models(nodes: list[_Node]) -> list[_Node]:
    return [node for node in nodes if node.get("type") in ("model", "dataclass")]


def _flat(held: Any) -> Iterator[_Node]:
    if isinstance(held, dict):
        yield held
    elif isinstance(held, list | tuple):
        for inner in held:
            yield from _flat(inner)


def _config(node: _Node) -> dict[str, Any]:
    return node.get("config") or {}


def _heeds_extras(node: _Node) -> bool:
    return node.get("type") == "union" or _config(node).get("extra_fields_behavior") == "allow"


def _makes_up(node: _Node) -> bool:
    return "default_factory" in node and not is_constant(node["default_factory"])


def _is_renamed_key(node: _Node) -> bool:
    return node.get("type") == "typed-dict-field" and isinstance(node.get("validation_alias"), list)


def _is_changing(node: _Node) -> bool:
    return _makes_up(node) or any(map({**_config(node), **node}.get, _CHANGING))


def _aliases(field: FieldInfo) -> list[Any]:
    choices = getattr(field.validation_alias, "choices", [field.validation_alias])
    return [getattr(each, "path", [each])[0] for each in choices if each]


def _agreed(defaults: Iterable[tuple[str, Any]]) -> dict[str, list[Any]]:
    """For each name, `_as_item` of its default. A name with different defaults has none."""
    found: dict[str, list[Any]] = {}
    for name, default in defaults:
        if not is_same_json(found.setdefault(name, own := _as_item(default)), own):
            found[name] = []
    return found


def _as_item(default: Any) -> list[Any]:
    """A default's JSON as the one item of a list. The list is empty if there is no such JSON."""
    with suppress(ValueError):
        return [] if default is ABSENT else [shown(default)]
    return []
