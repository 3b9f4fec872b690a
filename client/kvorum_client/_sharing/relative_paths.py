"""
Where a relative path leads, if a program changes its working directory between giving a URL and using it.

A path begins where the URL was given. Earlier releases began it where the URL was first used, so what exists only
there is used instead.
"""

from __future__ import annotations

import logging
import os
import warnings
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from kvorum_client._toolkit import Address, Resolved, parse_again

_log: Final = logging.getLogger("kvorum")
_meanings: Final[dict[str, Resolved]] = {}
"""What each URL meant when it was first given."""
_settings: Final[dict[str, Address]] = {}
"""What the URL of each of Django's caches meant when the first cache with that URL was made."""


def text_of(url: str | None) -> str:
    """The URL itself, or that in KVORUM_URL."""
    return url or os.environ.get("KVORUM_URL", "")


def note(url: str | None) -> str | None:
    """Keep the present meaning of a URL. Returns the URL, or a new name if its text has another meaning already."""
    text = text_of(url)
    meaning = Resolved(text)
    if _meanings.setdefault(text, meaning).address == meaning.address:
        return url
    _meanings[name := f"{text} # {os.getcwd()}"] = meaning  # noqa: PTH109 - a string
    return name


def meaning_of(name: str | None) -> str | None:
    """What `note` has kept, or else the name itself."""
    return _meanings.get(text_of(name), name)


def forget(name: str | None) -> None:
    """Forget what `note` has kept."""
    _meanings.pop(text_of(name), None)


def note_setting(url: str | None) -> None:
    """Keep the present meaning of a URL whose `Connection` is made only by the first call."""
    text = text_of(url)
    try:
        address = _settings.get(text) or parse_again(text)
    except ValueError:  # the first call raises it
        return
    if address is not None:
        _settings.setdefault(text, address)


def forget_settings() -> None:
    """Forget what `note_setting` has kept: a test has other settings now."""
    _settings.clear()


def settle(name: str | None, *, is_setting: bool) -> str | None:
    """The URL to open. From now on, the name keeps the place that is chosen here."""
    meaning = meaning_of(name)
    if not isinstance(meaning, Resolved):
        return meaning
    meaning = _meanings[text_of(name)] = _settled(meaning, is_setting=is_setting)
    directory, first = meaning.address.directory, _meanings.get(meaning, meaning).address.directory
    if holds_database(first) and not holds_database(directory):
        text = "creating a database in %s, although the same relative URL has named the one in %s before"
        _log.warning(text, directory, first)
    return meaning


def _settled(url: Resolved, *, is_setting: bool) -> Resolved:
    """The URL with the paths to open now. For a setting, `note_setting` knows where the URL was given."""
    setting = _settings.get(url)
    given = _paths(setting if setting and is_setting else url.address)
    # If several places hold a database, the first one wins: that is the one which kvorum 0.7 has written to.
    meanings = [_paths(each) for each in (url.address, setting, parse_again(url)) if each]
    chosen = {name: _choose(name, path, [each[name] for each in meanings]) for name, path in given.items()}
    return url.leading_to(_with_paths(url.address, chosen))


def absolute_url(url: Resolved) -> str:
    """A text that means the same to a process in another working directory."""
    place, _, query = url.partition("?")
    paths = _paths(url.address)
    if directory := paths.pop("directory", None):
        place = Path(directory).as_uri()
    files = [f"{name}={quote(path)}" for name, path in paths.items()]
    others = [option for option in query.split("&") if option and option.partition("=")[0] not in paths]
    return place + "?" + "&".join([*files, *others])


def holds_database(directory: str | None) -> bool:
    """Whether opening the directory would create no database."""
    return directory is not None and os.path.isdir(Path(directory) / "node_0")  # noqa: PTH112 - never raises


def _paths(address: Address) -> dict[str, str]:
    files = asdict(address.tls) if address.tls else {}
    paths = {"directory": address.directory, "token_file": address.token_file, **files}
    return {name: path for name, path in paths.items() if path}


def _with_paths(address: Address, paths: dict[str, Any]) -> Address:
    files = {**paths}
    directory, token_file = files.pop("directory", None), files.pop("token_file", None)
    return replace(
        address, directory=directory, token_file=token_file, tls=address.tls and replace(address.tls, **files)
    )


def _choose(name: str, given: str, paths: list[str]) -> str:
    """The first of the paths at which something exists, or else the given one."""
    is_directory = name == "directory"
    found = [*filter(holds_database if is_directory else os.path.exists, paths)]
    if not found:
        return given
    chosen = found[0]
    unused = [path for path in (given, *found) if os.path.realpath(path) != os.path.realpath(chosen)]
    if unused and (is_directory or given in unused):
        what = "database" if is_directory else name
        state = "has another" if unused[0] in found else "has none"
        warnings.warn(
            f"the working directory has changed since the URL was given. The {what} at {chosen} is used; "
            f"{unused[0]} {state}. Write an absolute path into the URL",
            stacklevel=2,
        )
    return chosen
