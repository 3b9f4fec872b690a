"""
Reads values from the TOML file and from ``KVORUM_SECTION__KEY`` variables, each with the name of its source.

An unknown name and a bad value are errors. `load` checks the values against each other.
"""

from __future__ import annotations

import contextlib
import re
import tomllib
from typing import TYPE_CHECKING, Final, NamedTuple, get_origin

from pydantic import ValidationError

from kvorum.config._quotes import advice_on_quotes
from kvorum.config._units import doubt_about, in_unit_of, other_spelling
from kvorum.config.describe import allowed, base_type
from kvorum.config.names import PREDECESSORS_KEYS, SECTIONS, advice, keys_of, sections_with
from kvorum.core.errors import StartupError
from kvorum_idl.text import BOOLEANS, clean, clean_path, decode_text

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from pydantic.fields import FieldInfo

    from kvorum.config.settings import Section

_PREFIX: Final = "KVORUM_"
_SEPARATOR: Final = "__"
_LINE: Final = re.compile(r"at line (\d+)")
_UNQUOTED_UNIT: Final = re.compile(r"_(bytes|mb|ms|seconds) *= *[\d.]+ ?[A-Za-z]")
_INJECTED: Final = re.compile(
    r".*_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_[A-Z]+)?|ENV_KVORUM_\w+)=.*|.*_PORT=\w+://.*"
)
"""What Kubernetes sets for a Service called kvorum-anything, and Docker for a link: KVORUM_HTTP_PORT=tcp://10.0.0.1:80"""
_OF_COMMANDS: Final = ("KVORUM_HTTP_ENDPOINTS", "KVORUM_CLOUD_CREDENTIALS", "KVORUM_CREDENTIALS_DIRECTORY")
"""Options of other commands, which may share the node's environment."""


class Value(NamedTuple):
    """One value and where it came from."""

    value: object
    source: str
    is_from_file: bool = False


Values = dict[tuple[str, str], Value]


def bad_value(source: str, section: str, key: str, value: object, must_be: str) -> StartupError:
    """The error for a bad value: source, section, key, value, and what is allowed."""
    return StartupError(f"{source}: [{section}] {key} = {_shown(value)} is not allowed; it must be {must_be}")


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple):
        return _shown(list(value))
    return f'"{value}"' if isinstance(value, str) else repr(value).replace("'", '"')


def read_file(path: Path, warnings: list[str]) -> Values:
    """
    Read the settings of a TOML file.

    Raises:
        StartupError: The file cannot be read, is not TOML, or has an unknown name.
    """
    values: Values = {}
    for section, table in _tables(path).items():
        is_known = section in SECTIONS or section in PREDECESSORS_KEYS
        if isinstance(table, dict) and is_known:
            values |= _read_table(path, section, table, warnings)
            continue
        if isinstance(table, dict):
            msg = f"{path}: unknown section [{section}]. {advice(section)}"
        elif is_known:
            msg = f"{path}: {section} = {_shown(table)} is not allowed; it must be a table that begins with [{section}]"
        else:
            msg = f"{path}: {section} stands outside of every section. {advice('', section)}"
        raise StartupError(msg)
    return values


def _read_table(path: Path, section: str, table: dict[str, object], warnings: list[str]) -> Values:
    values: Values = {}
    knobs = []
    for key, value in table.items():
        if key in keys_of(section):
            values[section, key] = Value(
                tuple(value) if isinstance(value, list) else value, str(path), is_from_file=True
            )
        elif key in PREDECESSORS_KEYS.get(section, ()):
            knobs.append(key)
        else:
            msg = f"{path}: unknown key {key} in [{section}]. {advice(section, key)}"
            raise StartupError(msg)
    if knobs:
        warnings.append(f"{path}: the storage engine has no such knobs, and ignores [{section}] {', '.join(knobs)}")
    return values


def _tables(path: Path) -> dict[str, object]:
    try:
        return parse_toml(path.read_bytes())
    except OSError as error:
        msg = f"cannot read the configuration file {path}: {error.strerror}; check the path given with --config"
        raise StartupError(msg) from error
    except ValueError as error:
        msg = f"{path} is {error}"
        raise StartupError(msg) from error


def parse_toml(content: bytes, *, quote: bool = True) -> dict[str, object]:
    """
    The tables of a file, however it was saved.

    Raises:
        ValueError: It is no TOML; with ``quote``, the text shows the line.
    """
    text = ""
    try:
        text = re.sub(r"\r+\n?", "\n", decode_text(content))
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        # In ASCII, the line shows what an editor hides: typographic quotes, spaces that do not break.
        found = _LINE.search(str(error))
        line = ": " + ascii(text.split("\n")[int(found[1]) - 1][:200]) if found and quote else ""
        msg = f"not valid TOML: {error}{line}"
        if _UNQUOTED_UNIT.search(line):
            msg += '; a value with a unit needs quotes, as in "64Mi" or "30s"'
        raise ValueError(msg) from error


def read_environment(environment: Mapping[str, str]) -> Values:
    """
    Read every ``KVORUM_SECTION__KEY``.

    Raises:
        StartupError: Such a variable is unknown, or a setting's name is not written in that form.
    """
    values: Values = {}
    for name, text in sorted((clean(name), text) for name, text in environment.items()):
        if not name.upper().startswith(_PREFIX) or name in _OF_COMMANDS or _INJECTED.fullmatch(f"{name}={text}"):
            continue
        words = name[len(_PREFIX) :].lower()
        section, separator, key = words.partition(_SEPARATOR)
        if name.startswith(_PREFIX) and key in keys_of(section):
            value = _from_text(text, SECTIONS[section].model_fields[key])
            if isinstance(value, str) and re.search(rf"[\r\n]\s*{_PREFIX}", value):
                msg = f"environment variable {name} holds the next line too; end the lines of its file with line feeds"
                raise StartupError(msg)
            values[section, key] = Value(value, f"environment variable {name}")
        elif proper := _proper_variable(words):
            msg = f"unknown environment variable {name}. Remove it, or write {proper}"
            raise StartupError(msg)
        elif separator:
            msg = f"unknown environment variable {name}; the form is {_PREFIX}SECTION__KEY. {advice(section, key)}"
            raise StartupError(msg)
    return values


def _proper_variable(words: str) -> str | None:
    """The variable of the setting that these words name, with other underscores or without the section."""
    parts = [part for part in words.split("_") if part]
    section, key = "".join(parts[:1]), "_".join(parts[1:])
    if key not in keys_of(section):
        key = "_".join(parts)
        # Programs have variables of their own with one common word, such as KVORUM_PORT and KVORUM_NAMESPACE.
        if not sections_with(key) or (len(parts) == 1 and key != "listen"):
            return None
        section = sections_with(key)[0]
    return f"{_PREFIX}{section}{_SEPARATOR}{key}".upper()


def _from_text(text: str, field: FieldInfo) -> object:
    """
    Convert the text of a variable to the type of its key.

    Text that does not fit is left for validation to reject.
    """
    kind = base_type(field)
    word = clean(text)
    if kind is bool and word.lower() in BOOLEANS:
        return BOOLEANS[word.lower()]
    if kind is int and word.removeprefix("-").isdigit() and word.isascii():
        return int(word)
    if kind is float:
        with contextlib.suppress(ValueError):
            return float(word)
    if get_origin(kind) is tuple:
        listed = word[1:-1] if re.fullmatch(r"\[\s*[\"'].*\]", word, re.DOTALL) else word  # as in the file
        return tuple(filter(None, map(clean, listed.split(","))))
    return clean_path(text) if kind is str else word


def build_sections(values: Values, warnings: list[str]) -> dict[str, Section]:
    """
    Check every value against its key and build the sections.

    Raises:
        StartupError: A key has a bad value.
    """
    for (section, key), said in values.items():
        if doubt := doubt_about(section, key, said.value):
            warnings.append(f"{said.source}: {doubt}")
    return {name: _build(name, kind, values) for name, kind in SECTIONS.items()}


def _build(name: str, kind: type[Section], values: Values) -> Section:
    given = {key: value for (section, key), value in values.items() if section == name}
    try:
        return kind.model_validate({key: in_unit_of(key, value.value) for key, value in given.items()})
    except ValidationError as error:
        flaw = error.errors()[0]
        key = str(flaw["loc"][0])
        bad = given[key]
        must_be = allowed(kind.model_fields[key]) + other_spelling(key)
        if bad.is_from_file:
            must_be += advice_on_quotes(bad.value, flaw["type"])
        raise bad_value(bad.source, name, key, bad.value, must_be) from None
