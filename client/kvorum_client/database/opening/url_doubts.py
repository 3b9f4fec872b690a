"""Refuses a URL that seems mistyped. A program may have data at that place, so the refusal says how to reach it."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, quote, unquote

from kvorum_client._base.hiding import MASK
from kvorum_idl.variables import has_variable

ONE_URL: Final = "Give one URL, with commas between its hosts and the options last: kvorum://host1,host2/app?timeout=5"

_ANOTHER_URL: Final = re.compile(r"\w://|[\s,;|]['\"]?(?:kvorums?\+)?(?:file|memory):", re.IGNORECASE)

_IN_SUBSPACE: Final = {
    "a ';' or a like separator": r"[;|\\\uff0c\uff1b\uff1f\u3001]",
    "a space before a host": r"\s(?:[\w-]+\.\w|localhost|[a-zA-Z]{2,}-?\d+(?:/|$))",
    "a space before a host and the same path": r"^(/.+?)/?\s+[^/]+\1/?$",
    "a port": r":\d{4,5}(?:/|$)",
    "a '.' or '..', which is a name like any other": r"/\.\.?(?:/|$)",
}
_IN_DIRECTORY: Final = {
    "a ';', or a ',' at its end": ";|,$",
    "an option without a '?'": r"[&,\s](?:timeout|values|own|exclusive)=",
    "an escaped slash": "%2[Ff]",
}


def is_list(url: str) -> bool:
    """Whether another URL follows the first one, before any comment."""
    behind_scheme = re.split(r"\s#", url)[0].partition(":")[2]
    return _ANOTHER_URL.search(behind_scheme) is not None


def refusal(url: str, parts: SplitResult, directory: str | None) -> str | None:
    """Why a URL is refused, if it is. ``parts`` are as they were written."""
    if directory is None:
        cause, advice = _cause(url, parts.path, _IN_SUBSPACE), ONE_URL
        place = _escaped(parts)
    else:
        cause = _cause(url, parts.netloc + parts.path, _IN_DIRECTORY) or _other_directory(url, parts, directory)
        advice = ONE_URL if is_list(url) else "Write file:///var/lib/shop or file:./app-data, or use Path.as_uri()"
        place = Path(directory).as_uri()
    if cause is None:
        return None
    exact = f"{place}?{parts.query.strip()}" if parts.query else place
    way_back = "" if MASK in url else f". If you have stored data with this URL, open it as {exact}"
    return f"the URL has {cause}. {advice}{way_back}"


def _escaped(parts: SplitResult) -> str:
    """A cluster's URL without its options, in which every sign of the path belongs to a name."""
    names = [unquote(part) for part in parts.path.split("/") if part]
    path = "/".join(quote(name, safe="") if name.strip(".") else name.replace(".", "%2E") for name in names)
    hosts = parts.netloc.replace("%5B", "[").replace("%5D", "]")
    return f"{parts.scheme}://{hosts}/{path}" if hosts else f"{parts.scheme}:"


def _cause(url: str, path: str, patterns: dict[str, str]) -> str | None:
    if is_list(url):
        return "a second URL in it"
    if re.match(r"[^#]*[^#\s]#", url):
        return "a '#', which ends a URL; in a name, write %23"
    if has_variable(path):
        return "a variable that was not replaced"
    return next((cause for cause, pattern in patterns.items() if re.search(pattern, path)), None)


def _other_directory(url: str, parts: SplitResult, directory: str) -> str | None:
    """Whether a path stands behind a host, or seems to have been put into the URL without escapes."""
    if parts.netloc and not parts.netloc.startswith((".", "~")):
        return "two slashes before a name, which would lead below the working directory"
    written = url.partition(":")[2]
    if re.match(r"[^#?]*\s#(\S|.*/)", written):
        return "a '#' that begins no usual comment; in a name, write %23"
    literal = re.match(r"[^#?%]*(\s#|[?%])[^/]*", written)
    if not literal or not os.path.lexists(literal[0]) or Path(directory).is_relative_to(Path(literal[0]).absolute()):
        return None
    is_exact = url.partition("?")[0] == Path(directory).as_uri() and os.path.lexists(directory)
    return None if is_exact else "a '#', '?' or '%' of an existing name; write %23, %3F or %25"
