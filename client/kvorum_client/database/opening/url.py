"""What a URL says: where the database is, which subspace is meant, and how to read."""

from __future__ import annotations

import copy
import os
import re
import unicodedata
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final
from urllib.parse import SplitResult, quote, unquote, unquote_plus, urlsplit

from kvorum_client._base.hiding import hide_secrets
from kvorum_client._connections.tls import Tls, absolute
from kvorum_client.database.opening import url_doubts
from kvorum_client.results import _reads_older_pickles
from kvorum_idl.endpoints import DEFAULT_PORT
from kvorum_idl.quantities import parse_seconds
from kvorum_idl.text import BLANK, BOOLEANS, clean

VARIABLE: Final = "KVORUM_URL"
_INVISIBLE: Final = frozenset({"Zs", "Zl", "Zp", "Cc", "Cf", "Cs"})
FORMS: Final = "kvorum://host1,host2/app, file:./app-data or memory:"
LEVELS: Final = ("read_index", "leader", "local")
FILES: Final = ("ca_file", "cert_file", "key_file")
"""Options for encrypted connections."""
OPTIONS: Final = (
    "consistency",
    "max_age",
    "strategy",
    "timeout",
    "exclusive",
    "own",
    "token_file",
    "values",
    *FILES,
    "witnesses",
)


@_reads_older_pickles
@dataclass(frozen=True, slots=True)
class Address:
    """A URL that was understood."""

    endpoints: tuple[str, ...] = ()
    """``host:port`` of nodes; empty for a database in this process."""
    directory: str | None = None
    """Of a database in this process; None if it is kept in memory."""
    path: tuple[str, ...] = ()
    """The subspace."""
    consistency: str | None = None
    max_age_s: float | None = None
    strategy: str = "leader"
    timeout_s: float = 15.0
    values: str = "json"
    tls: Tls | None = None
    """Files for encrypted connections; None: they are plain."""
    token_file: str | None = None
    """Holds the token that says who the program is."""
    exclusive: bool = False
    """Whether other processes are kept out of the directory."""
    own: bool = True
    """Whether this process may be the one that serves the directory to the others."""
    witnesses: bool = True
    """Whether a blocking call may ask a follower beside the leader."""
    dial_witnesses: bool = False
    """Whether it may connect to the members' own addresses for that purpose, even without TLS."""
    keeps_version: bool = False
    """Whether this process leaves the directory's cluster version as it is, for a program of an older release."""


class Resolved(str):
    """A URL that is opened later, with the meaning that its paths had when it was given."""

    __slots__ = ("address",)

    def __init__(self, url: str) -> None:
        self.address = parse(url)

    def leading_to(self, address: Address) -> Resolved:
        """The same text with another meaning."""
        other = copy.copy(self)
        other.address = address
        return other


def parse(url: str | None = None) -> Address:
    """
    Understand a URL, and make its paths absolute; None takes that of the environment variable KVORUM_URL.

    Raises:
        ValueError: It cannot be understood; the text says which part, and what is allowed.
    """
    if isinstance(url, Resolved):
        return url.address
    url = _text(os.environ.get(VARIABLE) if url is None else url)
    address, refusal = _read(url)
    if address is None:
        raise ValueError(_without_secrets(refusal, url))
    return address


def parse_again(url: str) -> Address | None:
    """What a URL means in the present working directory, even if it seems mistyped. None if that directory is gone."""
    try:
        return _address(url)
    except FileNotFoundError:
        return None


def _read(url: str) -> tuple[Address | None, str]:
    """The address, or why there is none. The exception may quote a secret, so no other one may be chained to it."""
    try:
        address = _address(url)
    except ValueError as problem:
        return None, str(problem)
    text = _trimmed(url)
    doubt = url_doubts.refusal(text, split(text), address.directory)
    return (None, doubt) if doubt else (address, "")


def _without_secrets(refusal: str, url: str) -> str:
    """A refusal may quote any piece of its URL. So the one that is shown is that of the URL without its secrets."""
    shown = hide_secrets(url)
    if shown != url:
        refusal = _read(shown)[1] or f"{shown!r} cannot be understood, and seems to hold a secret: write {FORMS}"
    if url_doubts.is_list(url) and url_doubts.ONE_URL not in refusal:
        return f"{refusal}. This seems to be a list of URLs. {url_doubts.ONE_URL}"
    return refusal


def _address(url: str) -> Address:
    parts = _parts(url)
    if _has_login(parts):
        msg = "the URL has something before an @: leave that out, and put a token into a file: ?token_file=/path"
        raise ValueError(msg)
    options = _options(parts.query)
    if unknown := sorted(options.keys() - set(OPTIONS)):  # perhaps with a token in it, so it is not shown
        msg = f"{url.partition('?')[0]!r}: unknown option {unknown[0]!r}; there are {', '.join(OPTIONS)}"
        raise ValueError(msg)
    if empty := [name for name, text in options.items() if not text]:
        msg = f"{empty[0]} in the URL is empty: give it a value, or leave it out"
        raise ValueError(msg)
    common, tls = _common(url, parts.scheme, options), _tls(url, parts.scheme, options)
    if parts.scheme in ("kvorum", "kvorums"):
        return replace(common, endpoints=_endpoints(parts.netloc, url), path=_path(parts.path), tls=tls)
    if parts.scheme == "file":
        return replace(common, directory=_directory(parts.netloc + parts.path, url))
    if parts.scheme == "memory" and not clean(parts.netloc + parts.path):
        return common
    msg = f"{url!r} is no URL of kvorum: write {FORMS}"
    raise ValueError(msg)


def _has_login(parts: SplitResult) -> bool:
    """A ``/``, ``?`` or ``#`` in a password ends the host early, and leaves a port that is no number."""
    if "@" in parts.netloc:
        return True
    if parts.scheme not in ("kvorum", "kvorums"):
        return False
    first_host = clean(parts.netloc.partition(",")[0])
    name, colon, port = first_host.partition(":")
    if not colon or name.startswith("%5B") or (name and port.isdigit()):
        return False
    is_cut = not name and bool(port.strip("0123456789"))
    return is_cut or "%40" in port or "@" in parts.geturl()


def _common(url: str, scheme: str, options: dict[str, str]) -> Address:
    """The options that do not depend on where the database is."""
    timeout_s = _seconds(url, "timeout", options.get("timeout", "15"))
    if not timeout_s:
        msg = f"{url!r}: timeout=0 leaves no time for a call"
        raise ValueError(msg)
    age = options.get("max_age")
    if age is not None and "consistency" in options:
        msg = f"{url!r}: consistency and max_age exclude each other"
        raise ValueError(msg)
    if (level := options.get("consistency")) not in (None, *LEVELS):
        msg = f"{url!r}: consistency={level}; there are {', '.join(LEVELS)}"
        raise ValueError(msg)
    common = Address(
        consistency=options.get("consistency"),
        max_age_s=None if age is None else _seconds(url, "max_age", age),
        strategy=options.get("strategy", "leader"),
        timeout_s=timeout_s,
        values=options.get("values", "json"),
        token_file=absolute(options.get("token_file")),
        exclusive=_switch(url, scheme, "exclusive", options.get("exclusive"), default=False),
        own=_switch(url, scheme, "own", options.get("own"), default=True),
        witnesses=_is_true(url, "witnesses", options.get("witnesses", "true")),
        dial_witnesses=_is_true(url, "witnesses", options.get("witnesses", "false")),
    )
    if common.exclusive and not common.own:
        msg = f"{url!r}: exclusive=true and own=false exclude each other"
        raise ValueError(msg)
    return common


def _tls(url: str, scheme: str, options: dict[str, str]) -> Tls | None:
    files = {name: absolute(options[name]) for name in FILES if name in options}
    if files and scheme != "kvorums":
        msg = f"{url!r}: {next(iter(files))} is for encrypted connections; write kvorums:// for them"
        raise ValueError(msg)
    if "key_file" in files and "cert_file" not in files:
        msg = f"{url!r}: key_file belongs to a certificate; name that as cert_file"
        raise ValueError(msg)
    return Tls(**files) if scheme == "kvorums" else None


def split(url: str) -> SplitResult:
    """The parts of a URL, not yet unquoted. Brackets are quoted too: `urlsplit` refuses more than one IPv6 address."""
    return urlsplit(url.replace("[", "%5B").replace("]", "%5D"))


def stray_in(name: str) -> str | None:
    """What a name seems to have by mistake, such as "a space at its end"; None if there is nothing."""
    if re.search(r"\s#", name):
        return "a comment"
    for sign, where in ((name[-1:], "end"), (name[:1], "beginning")):
        # Not `isprintable`, which also refuses letters and emoji that are newer than this Python.
        if sign and (unicodedata.category(sign) in _INVISIBLE or sign in "\"'“”"):
            return f"{'a space' if sign == ' ' else ascii(sign)} at its {where}"
    return None


def _trimmed(url: str) -> str:
    text = re.sub(f"^{BLANK}", "", url)
    return clean(text) if text.startswith(('"', "'", "“")) else text


def _parts(url: str) -> SplitResult:
    """
    The parts of a URL that may have been pasted, or come from a file of variables.

    What is left at the end of its path is for `_path` and `_directory` to judge: a program may have stored data there.
    """
    text = _trimmed(url)
    if re.search(r"[^\s,/?&][\t\r\n]+[^\s,/?&#]", text.partition("#")[0]):
        msg = "the URL has a line break or a tab in the middle: does it hold more than the URL?"
        raise ValueError(msg)
    if re.match(r"rediss?://[^/]*@", text):  # it has a password, so it is not shown
        msg = f"this is a URL of Redis: write {FORMS}"
        raise ValueError(msg)
    return split(text)


def _options(query: str) -> dict[str, str]:
    """Stray characters are dropped before escapes are read: what is escaped belongs to the value."""
    options: dict[str, str] = {}
    for pair in filter(str.strip, query.split("&")):
        name, _, text = (unquote_plus(clean(part)) for part in pair.partition("="))
        if name in options and name in OPTIONS:
            msg = f"{name} stands twice in the URL: give it once"
            raise ValueError(msg)
        options[name] = text
    return options


def _directory(text: str, url: str) -> str:
    """Spaces and quotes around it are dropped, unless an earlier release has made a database of that name."""
    if not clean(text):
        msg = f"{url!r} names no directory: write file:./app-data"
        raise ValueError(msg)
    exact, cleaned = (Path(unquote(each)).expanduser().absolute() for each in (text, clean(text)))
    return str(exact if exact == cleaned or (exact / "node_0").is_dir() else cleaned)


def _text(url: object) -> str:
    if not url:
        msg = f"no URL, or an empty one: pass {FORMS}, or set {VARIABLE} and pass none"
        raise ValueError(msg)
    if not isinstance(url, str):
        msg = f"the URL must be a str, not {type(url).__name__}: write {FORMS}"
        raise TypeError(msg)
    return url


def _path(text: str) -> tuple[str, ...]:
    """The parts of a path. A host or an option in the wrong place would name another, empty subspace."""
    for sign in ",&=":
        if sign in text:
            msg = (
                f"the path of the URL has a {sign!r}. Hosts stand before the path, and options after a '?': "
                f"kvorum://host1,host2/app?timeout=5. If it belongs to the name, write {quote(sign)}"
            )
            raise ValueError(msg)
    for part in text.split("/"):
        if stray := stray_in(part):
            msg = (
                f"{part!r} in the path of the URL has {stray}: remove that, and any comment after it. If it belongs "
                f"to the name, write {quote(unquote(part))}"
            )
            raise ValueError(msg)
    return tuple(unquote(part) for part in text.split("/") if part)


def _switch(url: str, scheme: str, name: str, text: str | None, *, default: bool) -> bool:
    if text is None:
        return default
    if scheme in ("kvorum", "kvorums"):
        msg = f"{url!r}: {name} is for file: URLs" + ("; in a cluster, take a lock" if name == "exclusive" else "")
        raise ValueError(msg)
    return _is_true(url, name, text)


def _is_true(url: str, name: str, text: str) -> bool:
    if text.lower() not in BOOLEANS:
        msg = f"{url!r}: {name}={text}; write true or false"
        raise ValueError(msg)
    return BOOLEANS[text.lower()]


def _seconds(url: str, name: str, text: str) -> float:
    seconds = parse_seconds(text)
    if seconds is None or not 0 <= seconds < float("inf"):
        msg = f"{url!r}: {name}={text} is not a number of seconds, or a time such as 500ms"
        raise ValueError(msg)
    return seconds


def _endpoints(netloc: str, url: str) -> tuple[str, ...]:
    netloc = netloc.replace("%5B", "[").replace("%5D", "]")  # any other % names the zone of an IPv6 address
    hosts = [host for host in map(clean, netloc.split(",")) if host]
    if not hosts:
        msg = f"{url!r} names no host: write kvorum://host1,host2/app"
        raise ValueError(msg)
    for host in hosts:
        if re.search(r"[\s;|]|^kvorums?:$", host):
            msg = f"{host!r} is not one host. {url_doubts.ONE_URL}"
            raise ValueError(msg)
    return tuple(host if _has_port(host) else f"{host}:{DEFAULT_PORT}" for host in hosts)


def _has_port(host: str) -> bool:
    return ":" in (host.rpartition("]")[2] if host.startswith("[") else host)
