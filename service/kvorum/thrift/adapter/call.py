"""
The life of one request: received, started in its turn, decided, answered in its place.

A call itself is what waits in routing (`core.ports.PendingWrite`, `PendingRead`): no task, no future, no closure. A
call is *started* when the order of its connection allows, and a read looks at the state only when it is the oldest
unanswered call: so reads of one connection never run backwards, and at most one of them holds a reply in memory.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, ClassVar, Final

from kvorum.core.codec import identified
from kvorum.core.errors import ErrorCode, Refusal, RequestRefusedError
from kvorum.thrift.adapter.permissions import ForEverybody
from kvorum.thrift.adapter.validation import (
    LEVELS,
    check_version,
    checked_level,
    deadline_of,
    refuse_missing,
)
from kvorum.thrift.protocol.codec import Request, encode_reply, encode_unknown_method
from kvorum.thrift.rules import CLIENT_GONE

if TYPE_CHECKING:
    from typing import Protocol

    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.security.rights import Rights
    from kvorum.thrift.adapter.edge import Edge
    from kvorum.thrift.admission import Flow
    from kvorum.thrift.rules import Method
    from kvorum.thrift.settings import ThriftSettings

    class _Pipeline(Protocol):
        """What a call needs of `_connection.pipeline.Pipeline`."""

        flow: Flow
        running: int

        def is_next(self, call: Call) -> bool: ...
        def hold_back(self) -> None: ...

    class _Caller(Protocol):
        """What a call needs of `_connection.caller.Caller`."""

        address: str
        program: bytes
        host: bytes
        proofs: tuple[str, ...]
        rights: Rights | None

    class _Retries(Protocol):
        """What a call needs of `_connection.retries.Retries`."""

        unscreened: set[int]

        def screen(self, call: Call) -> Refusal | None: ...

    class Owner(Protocol):
        """What a call needs of its connection."""

        edge: Edge
        closed: bool
        half_closed: bool
        """The client sends nothing more."""
        flush_pending: bool
        """It will be flushed in this turn of the loop anyway."""

        @property
        def pipeline(self) -> _Pipeline:
            """The connection's calls."""

        @property
        def caller(self) -> _Caller:
            """Who the client is."""

        @property
        def retries(self) -> _Retries:
            """Whether the client retries."""

        def shared_watches(self) -> Any:
            """Return the connection's `shared_watches.SharedWatches`."""
            ...

        def end_hold_back(self) -> None:
            """Start the calls that `Pipeline.hold_back` has kept waiting."""
            ...

        def wake(self, call: Call) -> None:
            """Something happened to a call that had to wait."""
            ...

        def prove(self, proof: str, until: float = ..., token: str = ...) -> None:
            """Note who the client is, and until when that counts."""
            ...

        def abort(self) -> None:
            """Close without answering."""
            ...

        def write_large(self, parts: list[bytes], size: int) -> None:
            """Write the reply of the oldest call; its bytes go back to `Edge.large_replies` when they are taken."""
            ...


NEEDS_TLS: Final = Refusal(
    ErrorCode.PERMISSION_DENIED,
    "this node takes encrypted connections only: connect with TLS. A URL must begin with kvorums://; "
    "without a URL, add --ca-file before a command: kvorum --ca-file FILE status",
)


CALL_TYPES: Final[dict[str, type[Call]]] = {}
"""The class that carries the calls of each method."""


class Call(ABC):
    """One request; a subclass names its method and handles it. Bare attributes: a node makes millions of these."""

    __slots__ = (
        "connection",
        "deadline",
        "has_begun",
        "held",
        "may_read",
        "method",
        "received",
        "reply",
        "request",
        "seqid",
        "weight",
    )
    deadline: float
    """When it must be answered, on the edge's clock; set by `Call.start`."""
    held: int
    """Bytes for which it counts in the memory that connections share; only set if it has a weight."""
    fault: ClassVar[str] = ""
    """The `FaultTarget` under which injected faults hit it, if any."""
    lasting = False
    """Whether it may wait for long, so that it must be dropped at once when its client is gone."""

    def __init_subclass__(cls, method: str = "", fault: str = "") -> None:
        cls.fault = fault or cls.fault
        if method:
            CALL_TYPES[method] = cls

    def __init__(self, connection: Owner, method: Method, seqid: bytes, received: float, request: Request) -> None:
        self.connection = connection
        self.method = method
        self.seqid = seqid
        self.received = received
        self.request = request
        self.reply: bytes | None = None
        """Set when the call is decided. Empty if the call writes its reply by another way."""
        self.has_begun = False
        """`begin` has returned. From then on, the call must wake its connection when it is decided."""
        self.may_read = False
        """The call is a read that routing allows, and that waits for `read_now`."""
        self.weight = 0
        """The memory of the call and its request, in bytes; 0 for a lone call."""

    @staticmethod
    def list_limits(settings: ThriftSettings) -> dict[str, int]:  # noqa: ARG004 - most requests have no list
        """The most elements that each list of the request may have; a longer one arrives as `codec.OVERSIZED`."""
        return {}

    @abstractmethod
    def forbidden(self, rights: Rights) -> Refusal | None:
        """
        Why a client with these rights may not ask this; None if it may, or if `start` will refuse it anyway.

        Asked before `start`, when required fields may be missing; never for a client without limits.
        """

    def start(self) -> None:
        """Check required fields, injected faults and the deadline, in the order of contract section 3.1; go on."""
        request, self.request = self.request, None  # a call that waits must not keep megabytes
        for name in request.required:
            if getattr(request, name) is None:
                refuse_missing(name)
        edge, deadline_ms = self.connection.edge, getattr(request, "deadline_ms", None)
        if edge.faults.armed and self.fault and self.injected_fault(deadline_ms, edge.timeout_s):
            return
        self.deadline = deadline_of(self.received, edge.timeout_s, deadline_ms)
        self.handle(request)

    def handle(self, request: Request) -> None:
        """Check the rest of the request and begin its work. Only a call with a `start` of its own goes without."""
        raise NotImplementedError

    def begin(self) -> None:
        """Start, whatever happens."""
        try:
            rights = self.connection.caller.rights
            retries = self.connection.retries
            # The screen comes first, because the rights may be wrong on an outvoted node.
            if self.method.order in retries.unscreened and (refusal := retries.screen(self)) is not None:
                self.fail(refusal)
            elif rights is not None and (refusal := self.forbidden(rights)) is not None:
                self.forbid(rights, refusal)
            else:
                self.start()
        except Exception as problem:  # noqa: BLE001 - nothing a request causes may reach the wire or other connections
            self.fail_with(problem)

    def answer(self, **fields: object) -> None:
        """Answer with success and these fields."""
        self.finish(encode_reply(self.method.name, self.seqid, {"success": True, **fields}))

    def finish(self, reply: bytes) -> None:
        """Answer with success."""
        if self.reply is not None:
            return
        self.reply = reply
        self.method.ok += 1
        connection = self.connection
        connection.pipeline.running -= 1
        if self.has_begun and not connection.flush_pending:
            connection.wake(self)

    def fail(self, refusal: Refusal) -> None:
        """Answer with failure."""
        if self.reply is not None:
            return
        method = self.method
        self.reply = self.failure_reply(refusal)
        method.failed[refusal.code] = method.failed.get(refusal.code, 0) + 1
        connection = self.connection
        connection.pipeline.running -= 1
        if self.has_begun and not connection.flush_pending:
            connection.wake(self)

    def fail_with(self, problem: Exception) -> None:
        """Answer with the refusal that a check has raised; any other exception is a defect."""
        if isinstance(problem, RequestRefusedError):
            self.fail(problem.refusal)
        else:
            self.fail(self.connection.edge.on_defect(self.method.name, problem))

    def forbid(self, rights: Rights, refusal: Refusal) -> None:
        """Answer that the client may not do this."""
        edge = self.connection.edge
        address = self.connection.caller.address
        edge.audit.refused(edge.clock(), user=rights.user, address=address, method=self.method.name, code=refusal.code)
        self.fail(refusal)

    def failure_reply(self, refusal: Refusal) -> bytes:
        """Encode a failed reply."""
        return self.method.failure_reply(self.seqid, refusal)

    def drop(self) -> None:
        """The client is gone and nothing was or will be done."""
        self.method.failed[CLIENT_GONE] = self.method.failed.get(CLIENT_GONE, 0) + 1

    def injected_fault(self, deadline_ms: int | None, timeout_s: float) -> bool:
        """Whether an injected fault answers this call; then nothing else must. It waits no longer than the call may."""
        edge = self.connection.edge
        strike = edge.faults.strike(self.fault)
        if strike is None:
            return False
        bound_s = timeout_s if deadline_ms is None else min(timeout_s, deadline_ms / 1000)
        delay_s = min(strike.after_s, max(0.0, self.received + bound_s - edge.clock()))
        if delay_s > 0:
            edge.later(delay_s, lambda: self.fail(strike.refusal))
        else:
            self.fail(strike.refusal)
        return True


class WriteCall(Call):
    """A request that goes through the log; see `core.ports.PendingWrite`."""

    __slots__ = ("entered", "load", "work")
    work: int
    entered: float
    load: int
    """Set by `admission.Admission`: its work, when it entered the window, and the work in there; 0 if it is light."""

    def propose(self, body: bytes, identity: tuple[bytes, int] | None) -> None:
        """Hand an encoded operation to routing, with its checked client id and request id."""
        body = body if identity is None else identified(body, *identity)
        self.connection.edge.admission.write(body, self)

    def decided(self, index: Index, outcome: Applied | Refusal) -> None:
        """The write was applied at ``index`` or refused."""
        self.connection.edge.admission.decided(self, index)
        if isinstance(outcome, Refusal):
            self.fail(outcome)
        else:
            self.finish(self.success_reply(index, outcome))

    @abstractmethod
    def success_reply(self, index: Index, applied: Applied) -> bytes:
        """Encode the reply to a write that took effect."""


class ReadCall(Call):
    """A request that looks at the applied state once that is legal; see `core.ports.PendingRead`."""

    __slots__ = ()

    @abstractmethod
    def read(self) -> None:
        """Look at the state now and answer."""

    def ask_routing(self, consistency: bytes = b"", version: Index | None = None, marks: bytes = b"") -> None:
        """Have `read` called once that is legal: at the version if there is one, else at the consistency level."""
        routing = self.connection.edge.routing
        if version is None:
            level = (LEVELS.get(consistency) or checked_level(consistency)) if consistency else routing.default_level
            legal = routing.read(level, self, self.received, self.deadline, marks)
        else:
            check_version(version)
            legal = routing.read_at(version, self, self.received, self.deadline)
        if legal:
            self.permitted()

    def permitted(self) -> None:
        """Reading is legal right now: the oldest call reads within `begin`, and any other call in a flush."""
        if not self.has_begun and self.connection.pipeline.is_next(self):
            self.read()
        else:
            self.may_read = True

    def serve(self) -> None:
        """Reading became legal later. The call reads in a flush, once it is the oldest one."""
        if self.reply is not None:
            return  # it was ended meanwhile, because the client's rights have changed
        self.may_read = True
        connection = self.connection
        if connection.closed:
            self.drop()
        elif self.has_begun:
            connection.wake(self)

    def refused(self, refusal: Refusal) -> None:
        """Reading did not become legal in time."""
        self.fail(refusal)

    def read_now(self) -> None:
        """Read, and turn any exception into a failed reply."""
        self.may_read = False
        try:
            self.read()
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)


class UnknownMethodCall(ForEverybody, Call):
    """A call of a method this server does not have: skipped, answered with UNKNOWN_METHOD, the connection in step."""

    __slots__ = ()

    def start(self) -> None:
        """Answer; ``request`` is the name as sent."""
        method = self.method
        method.failed["UNKNOWN_METHOD"] = method.failed.get("UNKNOWN_METHOD", 0) + 1
        self.reply = encode_unknown_method(self.request, self.seqid)
        self.connection.pipeline.running -= 1

    def failure_reply(self, refusal: Refusal) -> bytes:  # noqa: ARG002 - there is no reply that could say it
        """Encode the same answer for a call that had to wait too long."""
        return encode_unknown_method(self.request, self.seqid)


class PlainCall(ForEverybody, Call):
    """A call without encryption, where the node takes no such calls."""

    __slots__ = ()

    def start(self) -> None:
        """Refuse."""
        self.fail(NEEDS_TLS)


class AbsentRequestCall(ForEverybody, Call):
    """A call without its one argument."""

    __slots__ = ()

    def start(self) -> None:
        """Refuse."""
        refuse_missing("request")
