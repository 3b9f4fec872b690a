"""Finds what seems mistyped in a URL that can be opened. Such a URL is not refused: a program may have data there."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from kvorum_client._base.hiding import hide_secrets

ONE_URL: Final = "Give one URL, with commas between its hosts and the options last: kvorum://host1,host2/app?timeout=5"

_ANOTHER_URL: Final = re.compile(r"\w://|[\s,;|]['\"]?(?:kvorums?\+)?(?:file|memory):", re.IGNORECASE)

_IN_SUBSPACE: Final = {
    "a ';' or a like separator": r"[;|\\\uff0c\uff1b\uff1f\u3001]",
    "a space before a host": r"\s(?:[\w-]+\.\w|localhost|[a-zA-Z]{2,}-?\d+(?:/|$))",
    "a space before a host and the same path": r"^(/.+?)/?\s+[^/]+\1/?$",
    "a port": r":\d{4,5}(?:/|$)",
    "a variable that was not replaced": r"\$[{(A-Za-z]|\{.*\}|<.*>|%\(",
    "a '.' or '..', which is a name like any other": r"/\.\.?(?:/|$)",
}
_IN_DIRECTORY: Final = {
    "a ';'": ";",
    "a ',' at its end": ",$",
    "an option without a '?'": r"[&,\s](?:timeout|values|own|exclusive)=",
}


def is_list(url: str) -> bool:
    """Whether another URL follows the first one, before any comment."""
    behind_scheme = re.split(r"\s#", url)[0].partition(":")[2]
    return _ANOTHER_URL.search(behind_scheme) is not None


def of_subspace(url: str, path: str) -> str | None:
    """A warning about a cluster's URL, if it needs one. ``path`` is as it was written."""
    cause = _cause(url, path, _IN_SUBSPACE)
    if cause is None:
        return None
    if hide_secrets(url) != url:
        return f"the URL has {cause}, and its whole path names the subspace. {ONE_URL}"
    names = [unquote(part) for part in path.split("/") if part]
    escaped = "/".join(quote(name, safe="") if name.strip(".") else name.replace(".", "%2E") for name in names)
    return (
        f"the URL has {cause}, and names the subspace {'/'.join(names)!r}. {ONE_URL}. "
        f"To keep the data of this subspace, write the path as /{escaped}"
    )


def of_directory(url: str, path: str, directory: str) -> str | None:
    """A warning about a ``file:`` URL, if it needs one. ``path`` is as it was written."""
    shown = directory if hide_secrets(url) == url else "that its whole path spells"
    if _may_mean_another(url.partition(":")[2], directory):
        advice = "name no host, and write %23, %3F or %25 for a #, ? or % of the path, as Path.as_uri() does"
        return f"the URL names the directory {shown}; {advice}"
    if cause := _cause(url, path, _IN_DIRECTORY):
        advice = "Give one URL, as in file:./app-data?timeout=5. To keep this directory, write it with Path.as_uri()"
        return f"the URL has {cause}, and names the directory {shown}. {advice}"
    return None


def _cause(url: str, path: str, patterns: dict[str, str]) -> str | None:
    if is_list(url):
        return "a second URL in it"
    return next((cause for cause, pattern in patterns.items() if re.search(pattern, path)), None)


def _may_mean_another(written: str, directory: str) -> bool:
    """Whether a path seems to have been put into the URL without escapes, or behind a host."""
    if re.match(r"//localhost/|[^#]*[^#\s]#", written):
        return True
    if re.match(r"[^#?]*(\s#(\S|.*/)|/[^#?]*%2[Ff])", written):  # no usual comment; a slash within a name
        return True
    literal = re.match(r"[^#?%]*(\s#|[?%])[^/]*", written)
    return (
        literal is not None
        and os.path.lexists(literal[0])
        and not Path(directory).is_relative_to(Path(literal[0]).absolute())
    )
