"""
Where a relative path leads, if a program changes its working directory between giving a URL and using it.

A path begins where the URL was given. If a database exists where the URL is first used, neither place is opened.
"""

from __future__ import annotations

import logging
import os
from dataclasses import asdict
from pathlib import Path
from typing import Final
from urllib.parse import quote

from kvorum_client.database.opening.url import Address, Resolved, parse_again

_log: Final = logging.getLogger("kvorum")
_meanings: Final[dict[str, Resolved]] = {}
"""What each URL meant when it was first given."""
_settings: Final[dict[str, Address]] = {}
"""What the URL of each of Django's caches meant when the first cache with that URL was made."""


def text_of(url: str | None) -> str:
    """The URL itself, or that in KVORUM_URL."""
    return os.environ.get("KVORUM_URL", "") if url is None else url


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
    given = setting if setting and is_setting else url.address
    for other in (url.address, setting, parse_again(url)):
        if other and other.directory and given.directory:
            _must_be_the_only_one(given.directory, other.directory)
    return url.leading_to(given)


def _must_be_the_only_one(given: str, other: str) -> None:
    if holds_database(other) and os.path.realpath(other) != os.path.realpath(given):
        msg = (
            f"the working directory has changed since the URL was given, and the URL also names another database. "
            f"Write an absolute path: {Path(other).as_uri()} for that one, or {Path(given).as_uri()}"
        )
        raise ValueError(msg)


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
