"""
Reads values from the TOML file and from ``KVORUM_SECTION__KEY`` variables, each with the name of its source.

Bad values are errors. Unknown names are warnings, which say what was probably meant. `load` checks the values against
each other, and whether a node may do without what was meant.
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
from kvorum.config.names import LISTEN, PREDECESSORS_KEYS, SECTIONS, TUNING_SECTIONS, Name, intended, intended_section
from kvorum.config.settings import FALSE, TRUE
from kvorum.config.text import clean, clean_path, decode_text
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from pydantic.fields import FieldInfo

    from kvorum.config.settings import Section

_MUST_BE_TABLES: Final = SECTIONS.keys() - TUNING_SECTIONS - {"scan"}
"""Releases up to 0.9.0 start with a stray key named scan."""
_PREFIX: Final = "KVORUM_"
_SEPARATOR: Final = "__"
_LINE: Final = re.compile(r"at line (\d+)")
_UNQUOTED_UNIT: Final = re.compile(r"_(bytes|mb|ms|seconds) *= *[\d.]+ ?[A-Za-z]")
_INJECTED: Final = re.compile(
    r".*_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_[A-Z]+)?|ENV_KVORUM_\w+)=.*|.*_PORT=\w+://.*"
)
"""What Kubernetes sets for a Service called kvorum-anything, and Docker for a link: KVORUM_HTTP_PORT=tcp://10.0.0.1:80"""


class Value(NamedTuple):
    """One value and where it came from."""

    value: object
    source: str
    is_from_file: bool = False


Values = dict[tuple[str, str], Value]


class Mistake(NamedTuple):
    """A value under an unknown name, and the key that was probably meant."""

    meant: Name
    value: object


Mistyped = dict[str, Mistake]
"""By their warnings."""


def bad_value(source: str, section: str, key: str, value: object, must_be: str) -> StartupError:
    """The error for a bad value: source, section, key, value, and what is allowed."""
    return StartupError(f"{source}: [{section}] {key} = {_shown(value)} is not allowed; it must be {must_be}")


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple):
        return _shown(list(value))
    return f'"{value}"' if isinstance(value, str) else repr(value).replace("'", '"')


def read_file(path: Path, warnings: list[str], mistyped: Mistyped) -> Values:
    """
    Read the known keys of a TOML file.

    Raises:
        StartupError: The file cannot be read, is not TOML, or a known section is not a table.
    """
    values: Values = {}
    for section, table in _tables(path).items():
        if _only_tunes(section, table):
            keys = ", ".join(table) if isinstance(table, dict) else ""
            warnings.append(f"{path}: [{section}] is ignored, the storage engine has no such knobs: {keys}")
            _search(path, (section,), table, mistyped)
        elif not isinstance(table, dict) and section in _MUST_BE_TABLES:
            msg = f"{path}: {section} = {_shown(table)} is not allowed; it must be a table that begins with [{section}]"
            raise StartupError(msg)
        elif not isinstance(table, dict):
            problem = f"{path}: {section} stands outside of every section, and is ignored"
            warnings.append(_guess(problem, intended("", section), table, mistyped))
            _search(path, (section,), table, mistyped)
        elif section in SECTIONS:
            values |= _read_table(path, section, table, warnings, mistyped)
        else:
            _warn_of_section(path, section, table, warnings, mistyped)
            _search(path, (section,), table, mistyped)
    return values


def _warn_of_section(
    path: Path, section: str, table: dict[str, object], warnings: list[str], mistyped: Mistyped
) -> None:
    """Say what the keys of an unknown section probably mean, or else the section itself."""
    problem, close = f"{path}: unknown section [{section}] is ignored", intended_section(section)
    meant = [(name, value) for key, value in table.items() if (name := intended(close or section, key))]
    warnings.extend(_guess(problem, name, value, mistyped) for name, value in meant)
    if not meant:
        whole = intended("", section) or (Name(close) if close else None)
        warnings.append(_guess(problem, whole, table, mistyped))


def _only_tunes(section: str, table: object) -> bool:
    """The predecessor has a [cache] too. That section is the predecessor's if all its keys are."""
    if section not in TUNING_SECTIONS:
        return False
    if section not in SECTIONS:
        return True
    return isinstance(table, dict) and bool(table) and all((section, key) in PREDECESSORS_KEYS for key in table)


def _search(path: Path, place: tuple[str, ...], table: object, mistyped: Mistyped) -> None:
    """Note the keys that have ended up in a table which is ignored as a whole, at any depth."""
    for each in table if isinstance(table, list) else [table]:
        for key, value in each.items() if isinstance(each, dict) else ():
            name = ".".join(place)
            _guess(f"{path}: key {key} in [{name}] is ignored", intended(name, key), value, mistyped)
            _search(path, (*place, key), value, mistyped)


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


def _guess(problem: str, meant: Name | None, value: object, mistyped: Mistyped, *, variable: bool = False) -> str:
    """The warning about an unknown name; notes what it probably means."""
    if meant is None:
        return problem
    warning = f"{problem}; did you mean {meant.variable if variable else meant.in_file}?"
    mistyped[warning] = Mistake(meant, value)
    return warning


def _refuse_ignorance(section: str, what: str) -> None:
    if section == "tls":
        msg = f"{what} is not known: this release would run without the protection that [tls] asks for; remove it"
        raise StartupError(msg)


def _read_table(path: Path, section: str, table: dict[str, object], warnings: list[str], mistyped: Mistyped) -> Values:
    known = SECTIONS[section].model_fields
    knobs = []
    for key in (key for key in table if key not in known):
        meant = intended(section, key)
        _search(path, (section, key), table[key], mistyped)
        if meant is None:
            _refuse_ignorance(section, f"{path}: key {key}")
        if meant is None and SECTIONS[section].tuning:
            knobs.append(key)
        else:
            warnings.append(_guess(f"{path}: unknown key {key} in [{section}] is ignored", meant, table[key], mistyped))
    if knobs:
        warnings.append(f"{path}: [{section}] is ignored in part, the engine has no such knobs: {', '.join(knobs)}")
    return {
        (section, key): Value(tuple(value) if isinstance(value, list) else value, str(path), is_from_file=True)
        for key, value in table.items()
        if key in known
    }


def read_environment(environment: Mapping[str, str], warnings: list[str], mistyped: Mistyped) -> Values:
    """
    Read every ``KVORUM_SECTION__KEY``. Another name gets a warning only if it resembles a setting's.

    Raises:
        StartupError: A key of [tls] is not known.
    """
    values: Values = {}
    for name, text in sorted((clean(name), text) for name, text in environment.items()):
        if not name.upper().startswith(_PREFIX) or _INJECTED.fullmatch(f"{name}={text}"):
            continue
        section, separator, key = name[len(_PREFIX) :].lower().partition(_SEPARATOR)
        if name.startswith(_PREFIX) and section in SECTIONS and (field := SECTIONS[section].model_fields.get(key)):
            value = _from_text(text, field)
            if isinstance(value, str) and re.search(rf"[\r\n]\s*{_PREFIX}", value):
                msg = f"environment variable {name} holds the next line too; end the lines of its file with line feeds"
                raise StartupError(msg)
            values[section, key] = Value(value, f"environment variable {name}")
            continue
        if separator:
            meant = intended(section if section in SECTIONS else intended_section(section) or section, key.strip("_"))
        else:
            meant = _without_separator(section.strip("_"))
        problem = f"unknown environment variable {name} is ignored"
        if meant is not None:
            warnings.append(_guess(problem, meant, clean(text), mistyped, variable=True))
        elif separator:
            _refuse_ignorance(section, f"environment variable {name}")
            warnings.append(f"{problem}; the form is {_PREFIX}SECTION__KEY")
    return values


def _without_separator(said: str) -> Name | None:
    """The key that a variable probably means if it lacks the double underscore, or the section."""
    for section, kind in SECTIONS.items():
        key = said.removeprefix(f"{section}_")
        if key != said and key in kind.model_fields:
            return Name(section, key)
        if key != said and intended("", key) == LISTEN:
            return LISTEN
    return intended("", said)


def _from_text(text: str, field: FieldInfo) -> object:
    """
    Convert the text of a variable to the type of its key.

    Text that does not fit is left for validation to reject.
    """
    kind = base_type(field)
    word = clean(text)
    if kind is bool and word.lower() in TRUE | FALSE:
        return word.lower() in TRUE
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
        StartupError: A known key has a bad value, unless it only tunes the storage engine.
    """
    for (section, key), said in values.items():
        if doubt := doubt_about(section, key, said.value):
            warnings.append(f"{said.source}: {doubt}")
    return {name: _build(name, kind, values, warnings) for name, kind in SECTIONS.items()}


def _build(name: str, kind: type[Section], values: Values, warnings: list[str]) -> Section:
    given = {key: value for (section, key), value in values.items() if section == name}
    while True:
        try:
            return kind.model_validate({key: in_unit_of(key, value.value) for key, value in given.items()})
        except ValidationError as error:
            flaw = error.errors()[0]
            key = str(flaw["loc"][0])
            bad = given.pop(key)
            must_be = allowed(kind.model_fields[key]) + other_spelling(key)
            if bad.is_from_file:
                must_be += advice_on_quotes(bad.value, flaw["type"])
            complaint = bad_value(bad.source, name, key, bad.value, must_be)
            if not kind.tuning:
                raise complaint from None
            warnings.append(f"{complaint}; the default stays")
