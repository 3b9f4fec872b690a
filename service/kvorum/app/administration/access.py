"""Carries out what administrators change of users, roles and grants: through the log, one change after the other."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final

from kvorum.config.exposure import UNPROVEN_PEERS
from kvorum.consensus.requests.reads import confirm
from kvorum.core.codec import encode_operation
from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import AccessChange
from kvorum.security.access import proof_of_account, proof_of_token
from kvorum.security.accounts import ANONYMOUS, Right
from kvorum.security.changes import Changed, Known, changed, described
from kvorum.security.declared import check_by_hand

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from kvorum.consensus.consensus import Consensus
    from kvorum.core.ids import Index
    from kvorum.core.operations import Applied
    from kvorum.routing.manager import RoutingManager
    from kvorum.security.declared import Declared
    from kvorum.statemachine.executor import KvStoreExecutor
    from kvorum.thrift.adapter.edge import Edge


ATTEMPTS: Final = 5
"""How often a change is made anew because another one came first."""

CATCH_UP_S: Final = 10.0
"""How long a request without a token waits until this node knows whether the cluster is closed."""

_UNSURE: Final = Refusal(
    ErrorCode.UNAVAILABLE,
    "this node hears no leader, so it cannot tell whether the cluster is closed; ask another node, or run the kvorum "
    "command on the machine of this one (in Kubernetes: kubectl exec POD -c kvorum -- kvorum ...)",
)


class _Decision:
    """A write whose outcome somebody awaits; see `core.ports.PendingWrite`."""

    def __init__(self) -> None:
        self.outcome: asyncio.Future[Applied | Refusal] = asyncio.get_running_loop().create_future()

    def decided(self, _index: Index, outcome: Applied | Refusal) -> None:
        """The write was applied or refused."""
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class AccessAdministration:
    """The accounts of a cluster, for administrators."""

    def __init__(
        self, edge: Edge, executor: KvStoreExecutor, consensus: Consensus, routing: RoutingManager, *, may_close: bool
    ) -> None:
        """``edge`` has what the node enforces. Without ``may_close``, this node does not run in a closed cluster."""
        self._may_close = may_close
        self._edge = edge
        self._access = edge.access
        self._executor = executor
        self._consensus = consensus
        self._catching_up = routing.catching_up
        self.declared: Declared | None = None
        """What this node's file asks for; `app.administration.declared_access` keeps it current."""

    def is_current(self) -> bool:
        """Whether this node has a leader, and is not far behind it."""
        return dict(self._consensus.status.readiness())["caught_up"]

    def has_cluster(self) -> bool:
        """Whether this node has formed or joined one."""
        return self._consensus.standing.cluster_id is not None

    def known(self) -> Known:
        """The accounts, as far as this node has applied the log."""
        return Known(self._access.accounts, self._access.closed)

    def closed(self) -> bool:
        """Whether rights are enforced, as far as this node has applied the log."""
        return self._executor.access.closed

    async def catch_up(self, *, stale: bool) -> Refusal | None:
        """
        Wait until `closed` can be trusted; else say why it cannot.

        Args:
            stale: The request concerns only what this node holds. It is enough that the node has applied the log with
                which it started: then it knows as much as it ever did.
        """
        consensus, standing = self._consensus, self._consensus.standing
        if self._catching_up.is_over or (stale and standing.applied_index >= standing.replay[1]):
            return None
        return None if await confirm(consensus.reads, consensus.clock, CATCH_UP_S) is None else _UNSURE

    def administrator(self, token: str, right: str = Right.ADMIN) -> str | None:
        """Whom a token belongs to, if they have the right to admin or this one, now and as far as this node knows."""
        access = self._access
        user, accounts = access.user_of(proof_of_token(token)), self._edge.service_accounts
        if user == ANONYMOUS and accounts is not None and accounts.may_be(token):
            with contextlib.suppress(ValueError):
                user = access.user_of(proof_of_account(accounts.check(token).account))
        account = access.accounts.get(user)
        if account is None or access.unsure:
            return None
        roles = (access.accounts[role] for role in account.roles if role in access.accounts)
        held = {grant.right for each in (account, *roles) for grant in each.grants}
        return user if held & {Right.ADMIN, right} else None

    def accounts(self) -> dict[str, Any]:
        """See `observe.admin.AdminOperations.accounts`."""
        return {"closed": self._access.closed, "accounts": described(self._access.accounts)}

    async def perform(self, action: str, arguments: Mapping[str, Any], timeout_s: float) -> dict[str, Any] | Refusal:
        """Carry out one of `security.changes.ACTIONS`."""

        def make(known: Known) -> Changed:
            change = changed(action, arguments, known)
            if self.declared is not None:
                check_by_hand(change, known, self.declared)
            return change

        return await self.change(make, timeout_s)

    async def keep(self, name: bytes, renew: Callable[[bytes], bytes], timeout_s: float) -> Refusal | None:
        """Replicate what ``renew`` makes of a record that is no account, and leave all rights as they are."""
        outcome = await self.change(lambda known: Changed({}, known.closed, {}), timeout_s, (name, renew))
        return outcome if isinstance(outcome, Refusal) else None

    async def change(
        self, make: Callable[[Known], Changed], timeout_s: float, *others: tuple[bytes, Callable[[bytes], bytes]]
    ) -> dict[str, Any] | Refusal:
        """Write what ``make`` makes of the accounts, unless it raises a ValueError, and other records."""
        refusal = Refusal(ErrorCode.CONFLICT, "others change rights all the time; try again")
        for _ in range(ATTEMPTS):
            version = self._executor.access.version
            try:
                change = make(self.known())
                kept = tuple((name, renew(self._executor.access.records.get(name, b""))) for name, renew in others)
            except ValueError as problem:
                return Refusal(ErrorCode.INVALID_ARGUMENT, str(problem))
            if change.closed and not self._may_close:
                return Refusal(ErrorCode.INVALID_ARGUMENT, f"the cluster stays open: {UNPROVEN_PEERS}")
            records = tuple(
                (name.encode(), b"" if account is None else account.encode())
                for name, account in change.accounts.items()
            )
            now, decision = self._consensus.clock(), _Decision()
            body = encode_operation(AccessChange(version, change.closed, records + kept))
            self._consensus.proposals.propose(body, decision, now, now + timeout_s)
            outcome = await decision.outcome
            if not isinstance(outcome, Refusal):
                return change.answer
            refusal = outcome
            if refusal.code != ErrorCode.CONFLICT:
                break
        return refusal
