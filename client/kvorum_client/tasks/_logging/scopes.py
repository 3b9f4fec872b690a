"""What a job is to Sentry and to OpenTelemetry. Neither is imported unless the program has done so."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client.tasks._stored.records import Outcome, Record


@contextlib.contextmanager
def sentry_scope(record: Record) -> Iterator[None]:
    """The user, tags and breadcrumbs of one job are on no event of another."""
    isolation_scope = getattr(sys.modules.get("sentry_sdk"), "isolation_scope", None)
    if isolation_scope is None:
        yield
        return

    def name_event(event: dict[str, Any], _hint: object) -> dict[str, Any]:
        """Sentry 3 takes the name of the latest outermost span instead, which with Django is an SQL statement."""
        if event.get("type") != "transaction" and event.get("transaction_info", {}).get("source") == "task":
            event["transaction"] = record["task"]
        return event

    with isolation_scope() as scope:
        scope.add_event_processor(name_event)
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        scope.set_transaction_name(record["task"], source="task")
        scope.set_tag("kvorum.queue", record["queue"])
        scope.set_tag("kvorum.job", record["id"])
        yield


def tell_sentry(problem: BaseException) -> None:
    """Since version 3 it makes no event of a log record. Where it does, it drops the second of one exception."""
    if (sentry := sys.modules.get("sentry_sdk")) and hasattr(sentry, "capture_exception"):
        sentry.capture_exception(problem)


def flush_sentry() -> None:
    """Wait until its events are sent, at most for its ``shutdown_timeout``."""
    getattr(sys.modules.get("sentry_sdk"), "flush", bool)()


@contextlib.contextmanager
def span(record: Record) -> Iterator[None]:
    """A span for an attempt, below that of the producer."""
    if "opentelemetry.trace" not in sys.modules:
        yield
        return
    from opentelemetry import context, propagate, trace  # noqa: PLC0415 - an extra

    attributes: dict[str, str | int] = {
        "messaging.system": "kvorum",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": record["queue"],
        "messaging.message.id": record["id"],
        "kvorum.job.task": record["task"],
        "kvorum.job.attempt": record["attempts"],
    }
    is_opted_in = "messaging" in os.environ.get("OTEL_SEMCONV_STABILITY_OPT_IN", "")
    name = f"process {record['queue']}" if is_opted_in else record["task"]
    token, tracer = context.attach(propagate.extract(record.get("trace", {}))), trace.get_tracer("kvorum_client")
    try:
        with tracer.start_as_current_span(name, kind=trace.SpanKind.CONSUMER, attributes=attributes):
            yield
    finally:
        context.detach(token)


def mark_span(outcome: Outcome, problem: BaseException) -> None:
    """Tell the present span that its attempt has failed."""
    if "opentelemetry.trace" in sys.modules:
        from opentelemetry import trace  # noqa: PLC0415 - an extra

        present = trace.get_current_span()
        present.set_attribute("error.type", (outcome.error_type or "").removeprefix("builtins."))
        present.set_status(trace.StatusCode.ERROR, outcome.error.rpartition("\n")[2])
        with contextlib.suppress(Exception):  # its __str__ may raise
            present.record_exception(problem)
