"""
The token with which a client says who it is: given as text, or kept in a file that others renew.

It is never shown in errors or by ``repr``, and goes only over connections that nobody can listen to.
"""

from __future__ import annotations

import ipaddress
import math
import os
import socket
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvorum_client._base.hiding import hide_secrets
from kvorum_client.errors import PermissionDeniedError
from kvorum_idl.clock import monotonic
from kvorum_idl.text import clean, clean_path, decode_text

if TYPE_CHECKING:
    import asyncio

TEXT_VARIABLE: Final = "KVORUM_TOKEN"
FILE_VARIABLE: Final = "KVORUM_TOKEN_FILE"

POD_FILE: Final = Path("/var/run/secrets/kvorum/token")
"""Where a pod of Kubernetes has the token of its ServiceAccount, if its manifest mounts one for kvorum."""

LOOK_S: Final = 10.0
"""How often a file is read again; Kubernetes renews tokens when a fifth of their time is left."""

_FLAW: Final = "a token is one line of ASCII characters, and this is something else"


def _token_in(text: str) -> str:
    """What is left of a text without comments, and without what stands around a value."""
    lines = (line for line in map(clean, text.splitlines()) if line and not line.startswith("#"))
    return "\n".join(lines)


class Token:
    """An authentication token, given as text or as a file. The file is re-read, so the token can be rotated."""

    _accepted = 0
    """How many logins with this token the nodes have accepted, on any connection."""

    def __init__(self, text: str | None = None, file: str | Path | None = None) -> None:
        """Take the token from ``text``, or from ``file``."""
        self._text = _token_in(text or "")
        self._is_named = file is not None or bool(self._text)
        self._file = None if file is None else Path(file).absolute()
        self._looked_at = -math.inf
        self._stamp: object = None
        """That of the file at the latest doubt."""
        self._flaw = "it is empty"
        if not _may_be_token(self._text):
            self._text, self._flaw = "", _FLAW
        self.source = f"the file {hide_secrets(str(file))}" if file is not None else "the program"
        """Where the token comes from, for error messages."""

    @classmethod
    def of_environment(cls) -> Token | None:
        """Return the token from KVORUM_TOKEN_FILE, KVORUM_TOKEN or the pod's ServiceAccount, in that order; or None."""
        if file := clean_path(os.environ.get(FILE_VARIABLE, "")):
            return cls(file=file)
        if text := os.environ.get(TEXT_VARIABLE):
            found = cls(text)
            found.source = TEXT_VARIABLE
            return found
        return cls(file=POD_FILE) if POD_FILE.exists() else None

    def current(self) -> str:
        """Return the current token. If its file cannot be read, return the previous token."""
        if self._file is not None and monotonic() - self._looked_at >= LOOK_S:
            self._looked_at = monotonic()
            try:
                text = _token_in(decode_text(self._file.read_bytes()))
                if _may_be_token(text):
                    self._text = text or self._text
                else:
                    self._flaw = _FLAW
            except (OSError, ValueError) as problem:
                self._flaw = getattr(problem, "strerror", None) or str(problem)
            if not self._text:
                self._looked_at = -math.inf  # it may come in a moment
        return self._text

    @property
    def _may_change(self) -> bool:
        """A subclass may fetch its token from anywhere."""
        return self._file is not None or type(self) is not Token

    def _doubt(self) -> None:
        """Have the file read again at once, unless it is as it was at the doubt before."""
        if self._file is not None and (stamp := stamp_of(self._file)) != self._stamp:
            self._stamp, self._looked_at = stamp, -math.inf

    def check(self) -> None:
        """
        Check that the token can be used, if a text or a file was given.

        Raises:
            PermissionDeniedError: The token is unreadable or malformed; the message names its source.
        """
        if not self._is_named or self.current():
            return
        place = f"cannot use the token from {self.source}"
        if self._file is not None:
            place = f"cannot read {hide_secrets(str(self._file))}"
        text = f"{place}: {self._flaw}; it should hold the token that says who you are"
        raise PermissionDeniedError(text)

    def __repr__(self) -> str:
        return f"Token(from {self.source})"


def stamp_of(file: str | Path) -> tuple[int, ...]:
    """What changes when a file is written or replaced."""
    try:
        found = Path(file).stat()
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns


def missing_in_pod() -> str:
    """What a program that runs in a pod of Kubernetes lacks; empty elsewhere, or if it has a token."""
    if "KUBERNETES_SERVICE_HOST" not in os.environ or POD_FILE.exists():
        return ""
    return f"this pod mounts no token for kvorum at {POD_FILE} (docs/operations/users.md#let-a-pod-in)"


def _may_be_token(text: str) -> bool:
    return text.isascii() and text.isprintable()


def is_private(transport: asyncio.BaseTransport) -> bool:
    """
    Whether nobody can listen to a connection: it does not leave this machine, or is encrypted.

    Encryption helps only if we have checked who is at the other end.
    """
    tls = transport.get_extra_info("ssl_object")
    if tls is not None:
        return bool(tls.context.verify_mode == ssl.CERT_REQUIRED and tls.context.check_hostname)
    raw, peer = transport.get_extra_info("socket"), transport.get_extra_info("peername")
    if raw is not None and raw.family == getattr(socket, "AF_UNIX", None):  # Windows has none
        return True
    try:
        return ipaddress.ip_address(str(peer[0]).partition("%")[0]).is_loopback
    except IndexError, TypeError, ValueError:
        return False
