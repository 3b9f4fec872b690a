"""authenticate: from here on, the requests of a connection are those of whomever a token belongs to."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.access import proof_of_account, proof_of_token
from kvorum.security.accounts import ANONYMOUS
from kvorum.thrift.adapter.call import Call
from kvorum.thrift.adapter.permissions import ForEverybody
from kvorum.thrift.adapter.validation import refuse
from kvorum_idl.clock import wall

if TYPE_CHECKING:
    from kvorum.thrift.protocol.codec import Request

TOKEN_BYTES_MAX: Final = 16 * 1024
"""A token of Kubernetes has one or two thousand."""

FAILURE_S: Final = 1.0
"""How long the answer to a wrong token takes."""

FAILURES_MAX: Final = 16
"""Such answers that may be on their way to one address; beyond that the connection is closed."""

_UNKNOWN: Final = Refusal(
    ErrorCode.UNAUTHENTICATED,
    "this token belongs to nobody here, or not any more; an administrator makes a new one with kvorum user token NAME",
)
_PADDED: Final = Refusal(ErrorCode.UNAUTHENTICATED, "this token begins or ends with a line break or a space: strip it")


def _account_without_user(account: str) -> Refusal:
    text = (
        f"the ServiceAccount {account} is no user of this cluster; an administrator makes it one with "
        f"kvorum user add NAME --service-account {account}"
    )
    return Refusal(ErrorCode.UNAUTHENTICATED, text)


class AuthenticateCall(ForEverybody, Call, method="authenticate"):
    """
    Whoever shows a wrong token waits for the answer, so that nobody can try many; a right one is never held up by that.

    The connection keeps what it had shown before. A node that has just started may not know a new token yet, and looks
    again when it has caught up.
    """

    __slots__ = ("_text",)

    def handle(self, request: Request) -> None:
        """Look the token up."""
        token = request.token
        if len(token) > TOKEN_BYTES_MAX:
            refuse(ErrorCode.TOO_LARGE, f"the token has more than {TOKEN_BYTES_MAX} bytes")
        self._text = token.decode(errors="replace")
        self._look_up(is_final=False)

    def serve(self) -> None:
        """This node has caught up; see `core.ports.PendingRead`."""
        try:
            self._look_up(is_final=True)
        except Exception as problem:  # noqa: BLE001 - as in `begin`
            self.fail_with(problem)

    def refused(self, refusal: Refusal) -> None:
        """This node cannot catch up, so it cannot say that the token is wrong."""
        self.fail(refusal)

    def _look_up(self, *, is_final: bool) -> None:
        connection, text = self.connection, self._text
        edge = connection.edge
        proof, until, by = proof_of_token(text), math.inf, ""
        user, flaw, shown = edge.access.user_of(proof), _UNKNOWN, ANONYMOUS
        accounts = edge.service_accounts
        if user == ANONYMOUS and accounts is not None and accounts.may_be(text):
            try:
                shown, expires = accounts.check(text)
            except ValueError as problem:
                flaw = Refusal(ErrorCode.UNAUTHENTICATED, str(problem))
            else:
                proof, until, by = proof_of_account(shown), edge.clock() + expires - wall(), proof
                user, flaw = edge.access.user_of(proof), _account_without_user(shown)
                connection.prove(proof, until, by)  # it may become a user while the connection is open
        if user == ANONYMOUS:
            if is_final or edge.routing.knows(self, self.received, self.deadline):
                # An outvoted node may have lost the account, so the client must ask another node.
                self._deny(edge.routing.barred() or (flaw if text == text.strip() else _PADDED), shown)
            return
        connection.prove(proof, until, by)
        self.answer(user=user)

    def _deny(self, flaw: Refusal, shown: str) -> None:
        edge, address = self.connection.edge, self.connection.caller.address
        if not edge.access.closed:
            self.fail(flaw)  # nobody is kept out, and nobody should wait
            return
        now = edge.clock()
        edge.audit.refused(now, user=shown, address=address, method=self.method.name, code=flaw.code)
        under_way = edge.denials.get(address, 0)
        if under_way >= FAILURES_MAX:
            self.drop()
            self.connection.abort()
            return
        edge.denials[address] = under_way + 1
        edge.later(FAILURE_S, lambda: self._answer_late(flaw))

    def _answer_late(self, flaw: Refusal) -> None:
        denials, address = self.connection.edge.denials, self.connection.caller.address
        denials[address] -= 1
        if not denials[address]:
            del denials[address]
        self.fail(flaw)
