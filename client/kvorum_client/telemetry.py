"""
Spans and metrics of a client for OpenTelemetry, by its conventions for databases.

It needs the package ``opentelemetry-api``; what becomes of spans and metrics is set up in the program's own SDK.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from opentelemetry import metrics, trace
from opentelemetry.trace import SpanKind, Status, StatusCode

from kvorum_client.observer import Observer
from kvorum_idl.clock import perf_counter
from kvorum_idl.endpoints import DEFAULT_PORT, split_endpoint

if TYPE_CHECKING:
    from opentelemetry.metrics import MeterProvider
    from opentelemetry.trace import TracerProvider

    from kvorum_client.errors import KvorumError

SECONDS: Final = (0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 5.0, 10.0)
"""Bounds of the histogram, as the conventions want them."""


class _Call:
    __slots__ = ("attributes", "begun", "span")

    def __init__(self, span: trace.Span, attributes: dict[str, str | int]) -> None:
        self.span = span
        self.attributes = attributes
        self.begun = perf_counter()


class Telemetry(Observer):
    """
    An `Observer` for OpenTelemetry: records a span for each call, and the metric ``db.client.operation.duration``.

    ```python
    db = kvorum.connect(url, observer=Telemetry())
    ```

    A span has an event for each failed attempt. The providers default to the global ones.
    """

    def __init__(
        self, tracer_provider: TracerProvider | None = None, meter_provider: MeterProvider | None = None
    ) -> None:
        self._tracer = trace.get_tracer("kvorum_client", tracer_provider=tracer_provider)
        self._duration = metrics.get_meter("kvorum_client", meter_provider=meter_provider).create_histogram(
            "db.client.operation.duration",
            unit="s",
            description="Duration of database client operations.",
            explicit_bucket_boundaries_advisory=SECONDS,
        )

    def call_begun(self, method: str, family: str | None) -> _Call:
        """Start the call's span, as a child of the current span."""
        attributes: dict[str, str | int] = {"db.system.name": "kvorum", "db.operation.name": method}
        if family is not None:
            attributes["db.collection.name"] = family
        name = method if family is None else f"{method} {family}"
        return _Call(self._tracer.start_span(name, kind=SpanKind.CLIENT, attributes=attributes), attributes)

    def attempted(self, call: _Call, endpoint: str, problem: KvorumError | None) -> None:
        """Record the node's address, and add an event to the span if the attempt failed."""
        host, port = split_endpoint(endpoint)
        call.attributes["server.address"] = host
        if port != DEFAULT_PORT:
            call.attributes["server.port"] = port
        if problem is not None:
            call.span.add_event(
                "attempt failed", {"server.address": host, "server.port": port, "error.type": _type(problem)}
            )

    def call_ended(self, call: _Call, problem: BaseException | None) -> None:
        """End the call's span, and record the call's duration."""
        attributes = call.attributes
        if problem is not None:
            attributes["error.type"] = _type(problem)
            if code := getattr(problem, "code", None):
                attributes["db.response.status_code"] = code
            call.span.set_status(Status(StatusCode.ERROR, str(problem)))
        call.span.set_attributes(attributes)
        call.span.end()
        self._duration.record(perf_counter() - call.begun, attributes)


def _type(problem: BaseException) -> str:
    return type(problem).__name__
