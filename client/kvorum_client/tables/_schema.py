"""Finds the part of a stored record for which a class has a place, without reading the record."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Any, Final, override

from pydantic.json_schema import GenerateJsonSchema

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from pydantic import TypeAdapter

type _Node = dict[str, Any]

_ANYTHING: Final[_Node] = {"additionalProperties": True, "items": True}


class _Structure(GenerateJsonSchema):
    """A JSON schema of what a class reads, without what the class says of itself for an API's docs."""

    @override
    def generate_inner(self, schema: Any) -> _Node:
        return super().generate_inner(schema | {"metadata": {}, "json_schema_input_schema": None})

    @override
    def model_schema(self, schema: Any) -> _Node:
        extra = _ANYTHING if schema["cls"].model_config.get("extra") == "allow" else {}
        return extra | self.generate_inner(schema["schema"])

    @override
    def dataclass_schema(self, schema: Any) -> _Node:
        return self.generate_inner(schema["schema"])

    @override
    def typed_dict_schema(self, schema: Any) -> _Node:
        return super().typed_dict_schema(schema | {"cls": None})

    @override
    def default_schema(self, schema: Any) -> _Node:
        return self.generate_inner(schema["schema"])

    @override
    def literal_schema(self, schema: Any) -> _Node:
        return {"enum": [each.value if isinstance(each, Enum) else each for each in schema["expected"]]}

    @override
    def enum_schema(self, schema: Any) -> _Node:
        return {}

    @override
    def any_schema(self, schema: Any) -> _Node:
        return dict(_ANYTHING)

    @override
    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> _Node:
        return {}


class Schema:
    """The JSON schema of a class."""

    def __init__(self, adapter: TypeAdapter[Any]) -> None:
        self._root = adapter.json_schema(by_alias=False, ref_template="{model}", schema_generator=_Structure)

    def declared(self, fields: dict[str, Any]) -> Any:
        """The stored fields, without the keys for which the class has no place."""
        return self._declared([self._root], fields)

    def _declared(self, nodes: list[Any], value: Any) -> Any:
        members = [*{id(member): member for member in self._members(nodes)}.values()]
        if isinstance(value, list):
            return [self._declared(_item_places(members, at), inner) for at, inner in enumerate(value)]
        if isinstance(value, dict):
            members = _fitting(members, value)
            places = {name: _key_places(members, name) for name in value}
            return {name: self._declared(places[name], inner) for name, inner in value.items() if places[name]}
        return value

    def _members(self, nodes: Iterable[Any]) -> Iterator[_Node]:
        """The nodes, with each reference and each union replaced by what it stands for."""
        for node in nodes:
            if node is True:
                yield _ANYTHING
            elif "$ref" in node:
                yield from self._members([self._root["$defs"][node["$ref"]]])
            elif choices := node.get("anyOf") or node.get("oneOf"):
                yield from self._members(choices)
            else:
                yield node


def _fitting(members: list[_Node], value: dict[str, Any]) -> list[_Node]:
    """The members of a union that may have written an object. All of them, if no model fits."""
    fitting = [member for member in members if _fits(member, value)]
    return fitting if any("properties" in member for member in fitting) else members


def _fits(member: _Node, value: dict[str, Any]) -> bool:
    """Whether an object has a member's required fields, and its tags."""
    tags = {name: field["enum"] for name, field in member.get("properties", {}).items() if "enum" in field}
    has_tags = all(value[name] in tags[name] for name in tags if name in value)
    return has_tags and all(name in value for name in member.get("required", ()))


def _key_places(members: list[_Node], name: str) -> list[Any]:
    named = (member.get("properties", {}).get(name, member.get("additionalProperties", False)) for member in members)
    matched = (place for member in members for place in member.get("patternProperties", {}).values())
    return [place for place in (*named, *matched) if place is not False]


def _item_places(members: list[_Node], at: int) -> list[Any]:
    places = (member.get("prefixItems", [])[at : at + 1] or [member.get("items", False)] for member in members)
    return [place for (place,) in places if place is not False]
