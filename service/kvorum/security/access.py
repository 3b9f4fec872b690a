"""
Who may do what, as one node sees it: made from the replicated records, and anew after each change of them.

A connection remembers its *proof*: which token, certificate or ServiceAccount it has shown. Whose that is, is looked up
again after each change, so a token that was taken back counts for nothing on connections that are open.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.security.accounts import ANONYMOUS, LAST_BACKUP, Account, Grant, Right, hash_of
from kvorum.security.rights import Rights

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.security.certificates import Certificate

UNPROVEN: Final = ""
"""The proof of a connection that has shown nothing."""

CHECK_PREFIX: Final = b"kvorum-check/"
"""Keys that `kvorum check` writes, reads and deletes."""

TESTER: Final = "(helm test)"
"""Who may use these keys without a grant; no account can have this name."""

_CHECK: Final = tuple(Grant(right, b"", CHECK_PREFIX, b"kvorum-check0") for right in (Right.READ, Right.WRITE))

NAMES_MAX: Final = 16
"""Names of a certificate that are looked up; it could have thousands."""

AUDIT_LINES_MAX: Final = 50
"""Refusals that are logged in `AUDIT_INTERVAL_S`; the others are counted."""
AUDIT_INTERVAL_S: Final = 10.0

# Why a client has lost a right. The code is UNAVAILABLE, so the client asks again, and that request is judged anew.
RIGHTS_CHANGED: Final = Refusal(
    ErrorCode.UNAVAILABLE, "the rights of this client were changed while it waited; nothing was done, ask again"
)
TOKEN_ENDED: Final = Refusal(
    ErrorCode.UNAVAILABLE, "the token of this client ended or was replaced while it waited; nothing was done, ask again"
)
UNSURE: Final = Refusal(
    ErrorCode.UNAVAILABLE,
    "this node lags or has not heard a leader for some time and cannot know whether this is still allowed; "
    "ask another one",
)

log = structlog.get_logger("kvorum.audit")


class Access:
    """The accounts of the cluster, and the rights that follow for each user."""

    def __init__(self) -> None:
        self.closed = False
        """Whether requests need rights."""
        self.unsure = False
        """Whether this node may have missed a change: then nobody has any rights."""
        self.tester = UNPROVEN
        """What proves to be `TESTER`, unless it belongs to a user."""
        self._records: Mapping[bytes, bytes] = {}
        self._accounts: dict[str, Account] = {}
        self._users: dict[str, str] = {}
        """By proof."""
        self._rights: dict[str, Rights | None] = {}
        """Of users that have asked for something since the last change."""

    def load(self, records: Mapping[bytes, bytes], *, closed: bool) -> bool:
        """Take the records as they are now; returns whether rights may have changed."""
        records = {name: record for name, record in records.items() if name != LAST_BACKUP}
        if (records, closed) == (self._records, self.closed):
            return False
        before, self._records, self.closed = self._records, records, closed
        accounts = self._accounts
        for name in before.keys() - records.keys():
            accounts.pop(name.decode(errors="replace"), None)
        for name, record in records.items():
            if before.get(name) is record:
                continue
            try:
                accounts[name.decode()] = Account.decode(record)
            except ValueError as problem:
                accounts.pop(name.decode(errors="replace"), None)
                log.warning("a user or role cannot be read, and has no rights", name=name, problem=str(problem))
        self._users = {proof: name for name, account in accounts.items() for proof in proofs_of(account)}
        self._rights.clear()
        return True

    def doubt(self, *, unsure: bool) -> bool:
        """Note whether this node may have missed a change; returns whether that is news."""
        news, self.unsure = unsure is not self.unsure, unsure
        if news:
            self._rights.clear()
        return news

    @property
    def accounts(self) -> Mapping[str, Account]:
        """All users and roles, by name."""
        return self._accounts

    def user_of(self, *proofs: str) -> str:
        """Whom the first of these proofs belongs to that counts; `ANONYMOUS` if none does, or not any more."""
        stranger = TESTER if self.tester and self.tester in proofs else ANONYMOUS
        return next((self._users[proof] for proof in proofs if proof in self._users), stranger)

    def rights_of(self, user: str) -> Rights | None:
        """What a user may do; None: everything."""
        if not self.closed:
            return None
        if user not in self._rights:
            self._rights[user] = self._made(user)
        return self._rights[user]

    def _made(self, user: str) -> Rights | None:
        nobody = Account()
        account, everybody = self._accounts.get(user, nobody), self._accounts.get(ANONYMOUS, nobody)
        grants = [*account.grants, *everybody.grants, *(_CHECK if user == TESTER else ())]
        for role in {*account.roles, *everybody.roles}:
            grants += self._accounts.get(role, nobody).grants
        if self.unsure:
            return Rights(user, grants, UNSURE)
        return None if any(grant.right == Right.ADMIN for grant in grants) else Rights(user, grants)


def proofs_of(account: Account) -> list[str]:
    """All that proves to be this user."""
    return [
        *(f"token:{digest}" for digest in account.tokens),
        *(f"certificate:{name}" for name in account.certificates),
        *(f"service-account:{name}" for name in account.service_accounts),
    ]


def proof_of_token(token: str) -> str:
    """What a connection remembers of a token."""
    return f"token:{hash_of(token)}"


def proof_of_account(account: str) -> str:
    """What a connection remembers of a ServiceAccount, ``namespace/name``."""
    return f"service-account:{account}"


def proofs_of_certificate(certificate: Certificate) -> tuple[str, ...]:
    """What a connection remembers of the certificate that its client has shown."""
    names = [*(name for _, name in certificate.names[:NAMES_MAX]), certificate.common_name]
    return tuple(f"certificate:{name}" for name in names if name)


class Audit:
    """Log lines about refused requests, few enough that nobody can fill the disk with them."""

    def __init__(self) -> None:
        self._since = -AUDIT_INTERVAL_S
        self._lines = 0
        self._unlogged = 0
        self.refused_total = 0

    def refused(self, now: float, *, user: str, address: str, method: str, code: str) -> None:
        """Note a request that was refused for lack of rights, or a proof that counts for nobody."""
        self.refused_total += 1
        if now - self._since >= AUDIT_INTERVAL_S:
            self._since, self._lines = now, 0
        self._lines += 1
        if self._lines > AUDIT_LINES_MAX:
            self._unlogged += 1
            return
        unlogged, self._unlogged = self._unlogged, 0
        log.warning("refused", user=user, peer=address, method=method, code=code, unlogged_before=unlogged)
