"""What a job is to Sentry and to OpenTelemetry. Neither is imported unless the program has done so."""

from __future__ import annotations

import contextlib
import os
import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvorum_client._jobs.tracebacks import headline
from kvorum_client.tasks._stored.records import JobInfo
from kvorum_client.tasks._stored.store import inline
from kvorum_client.toolkit import codec_named

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kvorum_client.tasks._stored.records import Outcome, Record

BAGGAGE_MAX: Final = 1000
"""Sentry's baggage may come from a request's header, and a job does not store a longer one."""


def _sentry() -> Any:
    """The module, if the program has initialized version 2 or newer."""
    sentry = sys.modules.get("sentry_sdk")
    return sentry if getattr(sentry, "is_initialized", bool)() else None


def _streams(sentry: Any) -> bool:
    """Whether it sends spans in place of transactions: always since version 3, and by an option before."""
    is_enabled = getattr(sentry.tracing_utils, "has_span_streaming_enabled", lambda _: False)
    return not hasattr(sentry, "start_transaction") or bool(is_enabled(sentry.get_client().options))


def present_trace() -> Record:
    """The field of a new job that lets it continue its caller's trace."""
    carrier: dict[str, str] = {}
    if "opentelemetry.trace" in sys.modules:
        from opentelemetry import propagate  # noqa: PLC0415 - an extra

        propagate.inject(carrier)
    if (sentry := _sentry()) and (parent := sentry.get_traceparent()):
        carrier.setdefault("sentry-trace", parent)
        if 0 < len(baggage := sentry.get_baggage() or "") <= BAGGAGE_MAX:
            carrier["sentry-baggage"] = baggage  # "baggage" is OpenTelemetry's
    return {"trace": carrier} if carrier else {}


def _trace_of(record: Record) -> dict[str, str]:
    """A producer in another language may have stored any values, and the libraries take only texts."""
    stored: dict[str, Any] = record.get("trace", {})
    return {name: value for name, value in stored.items() if isinstance(value, str)}


def _details(sentry: Any, record: Record) -> dict[str, Any]:
    """A job for an event. Its arguments may be personal data, so they need the program's consent."""
    details = {"id": record["id"], "task": record["task"], "attempt": record["attempts"]}
    options = sentry.get_client().options
    if (options.get("data_collection") or {}).get("queues", options.get("send_default_pii")):
        with contextlib.suppress(ValueError, TypeError):  # they are large, or of the program's own codec
            info = JobInfo(record, codec_named("json"), inline(record, "arguments"))
            details["args"], details["kwargs"] = info.arguments
    return details


def _continue_trace(sentry: Any, record: Record) -> Callable[[], Any]:
    """Put the scope into the caller's trace; returns the function that starts the attempt's span."""
    trace, task = _trace_of(record), record["task"]
    names = {"sentry-trace": "sentry-trace", "sentry-baggage": "baggage"}
    headers = {header: trace[name] for name, header in names.items() if name in trace}
    if not _streams(sentry):
        return partial(sentry.start_transaction, sentry.continue_trace(headers, "queue.process", task, "task"))
    sentry.traces.continue_trace(headers) if headers else sentry.traces.new_trace()
    attributes = {"sentry.op": "queue.process", "sentry.segment.name.source": "task"}
    return partial(sentry.traces.start_span, name=task, attributes=attributes, parent_span=None)


@contextlib.contextmanager
def sentry_scope(record: Record, *, timed: bool = False) -> Iterator[None]:
    """The user, tags and breadcrumbs of one job are on no event of another. A ``timed`` scope is a transaction."""
    if (sentry := _sentry()) is None:
        yield
        return

    def name_event(event: dict[str, Any], _hint: object) -> dict[str, Any]:
        """Sentry 3 takes the name of the latest outermost span instead, which with Django is an SQL statement."""
        if event.get("type") != "transaction" and event.get("transaction_info", {}).get("source") == "task":
            event["transaction"] = record["task"]
        if "exception" in event:
            event.setdefault("extra", {})["kvorum-job"] = _details(sentry, record)
        return event

    with sentry.isolation_scope() as scope:
        scope.add_event_processor(name_event)
        scope.clear_breadcrumbs()
        scope.set_new_propagation_context()
        scope.set_transaction_name(record["task"], source="task")
        scope.set_tag("kvorum.queue", record["queue"])
        scope.set_tag("kvorum.job", record["id"])
        start = _continue_trace(sentry, record)
        with start() if timed else contextlib.nullcontext():
            _set_status("ok")
            yield


def _set_status(status: str) -> None:
    """That of the present transaction of Sentry: "ok" or "error"."""
    if (sentry := _sentry()) is None:
        return
    if _streams(sentry):
        if present := sentry.traces.get_current_span():
            present.status = status
    elif present := sentry.get_current_span():
        present.set_status("ok" if status == "ok" else "internal_error")


def _as_unhandled(event: dict[str, Any], _hint: object) -> dict[str, Any]:
    for exception in event.get("exception", {}).get("values", ()):
        exception["mechanism"] = (exception.get("mechanism") or {"type": "generic"}) | {"handled": False}
    return event


def tell_sentry(problem: BaseException) -> None:
    """Since version 3 it makes no event of a log record. Where it does, it drops the second of one exception."""
    if (sentry := _sentry()) is not None:
        with sentry.new_scope() as scope:
            scope.add_event_processor(_as_unhandled)
            sentry.capture_exception(problem)
    elif capture := getattr(sys.modules.get("sentry_sdk"), "capture_exception", None):  # version 1
        capture(problem)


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
    token, tracer = context.attach(propagate.extract(_trace_of(record))), trace.get_tracer("kvorum_client")
    try:
        with tracer.start_as_current_span(name, kind=trace.SpanKind.CONSUMER, attributes=attributes):
            yield
    finally:
        context.detach(token)


def mark_span(outcome: Outcome, problem: BaseException) -> None:
    """Tell the present span that its attempt has failed."""
    _set_status("error")
    if "opentelemetry.trace" in sys.modules:
        from opentelemetry import trace  # noqa: PLC0415 - an extra

        present = trace.get_current_span()
        present.set_attribute("error.type", (outcome.error_type or "").removeprefix("builtins."))
        present.set_status(trace.StatusCode.ERROR, headline(outcome.error))
        with contextlib.suppress(Exception):  # its __str__ may raise
            present.record_exception(problem)
