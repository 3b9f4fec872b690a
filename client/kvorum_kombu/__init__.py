"""
Teaches kombu the URLs of kvorum. A program that uses kombu without Celery writes ``import kvorum_kombu``.

kombu has no entry point for transports, so it loads this module as a serializer that can neither encode nor decode.
Every program with kombu and kvorum installed does that. So this module imports nothing of kvorum for other URLs, and
leaves them alone.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pkgutil
import re
import sys
from typing import Any, Final

NO_SERIALIZER: Final = (None, None, "application/x-kvorum-nothing")

_TAKEN_FOR_A_HOST: Final = re.compile(
    r"(?!memory://|kvorums?://)(?:kvorum\+)?(file|memory|kvorums?)(?::(?!\d+$)|(?=//))(?://)?", re.IGNORECASE
)
"""Such as ``file:./data``, for which kombu would look for RabbitMQ. ``memory://`` and ``file:5672`` are kombu's own."""

_NO_MESSAGE_QUEUE: Final = (
    "Socket.IO's message_queue=URL and KombuManager exchange no messages with a KvorumManager. "
    "Import KvorumManager from kvorum_client.backends.socketio. "
    "In a server, write SocketIO(app, client_manager=KvorumManager(URL)). "
    "In other processes, write KvorumManager(URL, write_only=True).emit(event, data)"
)


def shown(url: str) -> str:
    """The URL without options and without a login. kvorum refuses a token in either place, but users try both."""
    url = re.sub(r"^(?=file:|memory:)", "kvorum+", url)  # Celery and kombu cut that off
    place = re.split(r"[?]|[,;&\s]\w+=|(?<=//):(?!.*@)", url)[0]
    if "@" in url[len(place) :]:  # a password with one of those signs, or an option with an @
        return re.sub(r"(?s)//.*", "//", place)
    return re.sub(r"(?s)//.*@", "//", place)


def _prepare_next_children() -> None:
    """
    After a fork, load the broker in the parent if an application uses it. Later children then send at once.

    Schedulers fork senders for each batch of tasks, and don't send any themselves.
    """
    with contextlib.suppress(Exception):  # Celery may be missing; and a sender reports its own errors
        for app in [*sys.modules["celery._state"]._get_active_apps()]:  # noqa: SLF001 - listed in the hooks
            if app.configured and re.match(r"kvorums?[:+]|file:", str(app.conf.broker_write_url)):
                pkgutil.resolve_name("kvorum_client.celery._transport:preload")()


def _teach() -> None:
    from kombu import Connection, transport  # noqa: PLC0415 - may fail
    from kombu.utils import url as urls  # noqa: PLC0415

    for scheme in ("kvorum", "kvorums"):
        transport.TRANSPORT_ALIASES.setdefault(scheme, "kvorum_client.celery:Transport")
    initialise, sanitize = Connection.__init__, urls.sanitize_url

    @functools.wraps(initialise)
    def with_our_transport(self: Any, hostname: Any = "localhost", *args: Any, **kwargs: Any) -> None:
        if isinstance(hostname, str) and not kwargs.get("transport") and (found := _TAKEN_FOR_A_HOST.match(hostname)):
            rest = hostname[found.end() :]
            is_bare_name = found[0].lower().endswith("file:") and re.match(r"[^/.~?]", rest)
            hostname = f"kvorum+{found[1]}://{'./' if is_bare_name else ''}{rest}"
        caller = sys._getframe(1).f_globals.get("__name__")  # noqa: SLF001 - documented
        if caller == "socketio.kombu_manager" and re.match(r"kvorums?[:+]", str(hostname)):
            raise ValueError(_NO_MESSAGE_QUEUE)
        initialise(self, hostname, *args, **kwargs)

    @functools.wraps(sanitize)
    def with_several_ports(url: Any, *args: Any, **kwargs: Any) -> Any:
        """For the banner, ``celery report`` and ``inspect conf``: kombu's own function fails at a second port."""
        return shown(url) if re.match(r"kvorums?[:+]", str(url)) else sanitize(url, *args, **kwargs)

    Connection.__init__, urls.sanitize_url = with_our_transport, with_several_ports
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_parent=_prepare_next_children)


with contextlib.suppress(Exception):  # whatever another release of kombu changes, its import must succeed
    _teach()
