"""
When the request that a thread serves for Django began, so that a request waits for an outage only once.

Under ASGI too, one thread runs a request's signals and all of its blocking code. A context variable would not do:
Django sends the signals in a copy of the request's context.
"""

from __future__ import annotations

import threading
import traceback
from typing import TYPE_CHECKING, Any, Final

from kvorum_client.backends.breaker import guarded
from kvorum_client.backends.extras import extra
from kvorum_idl.clock import monotonic

with extra("django"):
    from django.core.signals import request_finished, request_started

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from kvorum_client.backends.connection import Connection


class _Request(threading.local):
    began_at: float | None = None


_request: Final = _Request()


def run_in_request[T](connection: Connection, work: Coroutine[Any, Any, T]) -> T:
    """Run logic. If this thread's request has seen a call give up on an outage that still lasts, raise at once."""
    if _request.began_at is not None:
        work = guarded(connection.db.client, work, since=_request.began_at)
    return connection.run(work)


def run_guarded[T](connection: Connection, work: Coroutine[Any, Any, T]) -> T:
    """Run logic. If any call has given up on an outage that still lasts, raise at once."""
    return connection.run(guarded(connection.db.client, work))


def _begin(**_: Any) -> None:
    _request.began_at = monotonic()


def _end(**_: Any) -> None:
    _request.began_at = None


def _is_in_a_handler() -> bool:
    calls = {(frame.f_globals.get("__name__"), frame.f_code.co_name) for frame, _ in traceback.walk_stack(None)}
    return ("django.core.handlers.base", "get_response") in calls


request_started.connect(_begin)
request_finished.connect(_end)
if _is_in_a_handler():  # Django imports a cache's back end at its first use, after that request's signal
    _begin()
