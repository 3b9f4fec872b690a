"""Two things that kombu's interface does not tell a transport: that a task begins, and that its child has died."""

from __future__ import annotations

import weakref
from functools import partial
from typing import Any

from billiard.exceptions import WorkerLostError
from celery.exceptions import TaskRevokedError

from kvorum_client.celery._channel import Channel


def follow(request: Any, **_: Any) -> None:
    """Receives Celery's signal ``task_received``."""
    channel, tag = request.message.channel, request.message.delivery_tag
    if isinstance(channel, Channel) and tag in channel.held:
        request.execute_using_pool = partial(_execute, weakref.ref(request), channel, tag)
        if request.task.acks_late and request.task.reject_on_worker_lost:
            request.on_failure = partial(_fail, request.on_failure, channel, tag)


def _execute(request: Any, channel: Channel, tag: str, pool: Any, **options: Any) -> Any:
    """A task may still wait inside its pool. All pools but prefork accept it in the thread that then runs it."""
    _must_be_held(request(), channel, tag)
    if not pool.uses_semaphore:
        request().on_accepted = partial(_accept, request, channel, tag)
    return type(request()).execute_using_pool(request(), pool, **options)


def _accept(request: Any, channel: Channel, tag: str, *arguments: Any, **options: Any) -> None:
    """Celery leaves an early ack to its loop, which the solo pool blocks until the task has ended."""
    _must_be_held(request(), channel, tag)
    type(request()).on_accepted(request(), *arguments, **options)
    if request().acknowledged:
        channel.basic_ack(tag)


def _must_be_held(request: Any, channel: Channel, tag: str) -> None:
    """A worker that stood still beyond its lease begins no task that has gone to another."""
    if tag in channel.held and (pump := channel.connection.pump).life.may_have_ended:
        pump.link.run(pump.verify(), on_loop=True)
    if tag not in channel.held:
        raise TaskRevokedError(request.id)


def _fail(on_failure: Any, channel: Channel, tag: str, info: Any, *arguments: Any, **options: Any) -> Any:
    """Celery requeues a task whose child has died just as one that asks for it. Only the first counts as a death."""
    if isinstance(getattr(info.exception, "exc", info.exception), WorkerLostError):
        channel.killers.add(tag)
    return on_failure(info, *arguments, **options)
