"""
How commands connect: with TLS if a CA is named, by a flag or by the variable that nodes read too.

They say who asks only where nobody else can listen. A node on this machine is reached through its Unix socket.
"""

from __future__ import annotations

import os
import socket
import sys
from contextlib import contextmanager
from http.client import HTTPConnection
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final

from kvorum.config.endpoints import local_socket
from kvorum.config.text import clean_path
from kvorum_client import Tls, Token, split_endpoint

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from kvorum_client.database.url import Address

VARIABLES: Final = {name: f"KVORUM_TLS__{name.upper()}" for name in ("ca_file", "cert_file", "key_file")}


_urls: list[Address] = []
"""The URL of the command that runs, if it was given one."""


@contextmanager
def using(address: Address) -> Iterator[None]:
    """Let a URL say whether connections are encrypted, and who asks."""
    _urls.append(address)
    try:
        yield
    finally:
        _urls.pop()


def use_files(**given: Path | None) -> None:
    """Let flags override the environment."""
    for name, path in given.items():
        if path is not None:
            os.environ[VARIABLES[name]] = str(path)


def tls() -> Tls | None:
    """Files for encrypted connections; None: they are plain. Flags and variables give what a URL leaves out."""
    found = Tls(**{name: clean_path(os.environ.get(variable, "")) or None for name, variable in VARIABLES.items()})
    if not _urls:
        return None if found.ca_file is None else found
    url = _urls[-1].tls
    if url is None:
        return None
    own = url if url.cert_file is not None else found
    return Tls(url.ca_file or found.ca_file, own.cert_file, own.key_file)


def token() -> Token | None:
    """The token of the URL, or else that of the environment."""
    return Token(file=_urls[-1].token_file) if _urls and _urls[-1].token_file else Token.of_environment()


class NodeConnection(HTTPConnection):
    """A connection to the HTTP port of a node, not opened yet."""

    is_loopback = False
    """Whether it was made to a loopback address. Behind that may be a node, or a tunnel to one."""

    def __init__(self, http: str, timeout_s: float) -> None:
        super().__init__(*split_endpoint(http), timeout=timeout_s)
        self.files = tls()

    def connect(self) -> None:
        """
        Connect; if the port is that of a node on this machine, go on through its Unix socket.

        That proves to the node where the command runs, and nothing is sent that another listener could pass on.
        """
        context = None if self.files is None else self.files.context()
        super().connect()
        peer = self.sock.getpeername()[0]
        self.is_loopback = ip_address(peer.removeprefix("::ffff:") if "." in peer else peer).is_loopback
        if sys.platform == "linux" and (self.is_loopback or peer == self.sock.getsockname()[0]):
            self._use_socket()
        if context is not None:
            self.sock = context.wrap_socket(self.sock, server_hostname=self.host)

    def _use_socket(self) -> None:
        local = socket.socket(socket.AF_UNIX)
        local.settimeout(self.timeout)
        if local.connect_ex(local_socket(self.port)) == 0:
            self.sock, local = local, self.sock
        local.close()


def authorization() -> dict[str, str]:
    """
    The header that says who asks; none without a token.

    Raises:
        PermissionDeniedError: The file with the token cannot be read.
    """
    found = token()
    if found is None:
        return {}
    found.check()
    return {"Authorization": f"Bearer {found.current()}"}
