"""
What clients ask for, as values.

Every replica applies a write from its log record and nothing else, so a write operation carries all that decides its
result. The byte form is in `codec`.
"""

from __future__ import annotations

import heapq
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

DEFAULT_FAMILY: Final = b""
"""Families travel as UTF-8 bytes; the default family is the empty name, however the client spelt it."""

DEFAULT_FAMILY_NAME: Final = b"default"
"""What clients call it, and are told."""


class Consistency:
    """Read levels (contract section 3.1)."""

    LOCAL: Final = "local"
    LEADER: Final = "leader"
    READ_INDEX: Final = "read_index"


CONSISTENCY_ALIASES: Final[dict[str, str]] = {
    "local": Consistency.LOCAL,
    "eventual": Consistency.LOCAL,
    "stale": Consistency.LOCAL,
    "leader": Consistency.LEADER,
    "read_index": Consistency.READ_INDEX,
    "strong": Consistency.READ_INDEX,
    "linearizable": Consistency.READ_INDEX,
}
"""Lower-case spelling to level."""


class MutationKind:
    """Kinds of a single mutation, alone or inside a commit; the numbers are the opcodes of `codec`."""

    SET: Final = 1
    DELETE: Final = 2
    VERSIONSTAMPED_KEY: Final = 3
    VERSIONSTAMPED_VALUE: Final = 4
    ADD: Final = 6
    MIN: Final = 7
    MAX: Final = 8
    BYTE_MIN: Final = 9
    BYTE_MAX: Final = 10
    AND: Final = 11
    OR: Final = 12
    XOR: Final = 13
    APPEND_IF_FITS: Final = 14
    COMPARE_AND_CLEAR: Final = 15
    CLEAR_RANGE: Final = 16
    """Deletes what lies between two keys, ``key`` and ``value``; only inside a commit. An empty value is no bound."""
    IF_ABSENT: Final = 17
    IF_EQUAL: Final = 18
    """Conditions: unless they hold, the commit writes nothing."""
    INCREMENT: Final = 19
    SET_KEEP_TTL: Final = 20
    """Both leave a key that exists its lease or deadline."""
    REMOVE: Final = 21
    EXPIRE: Final = 22
    """Both are counted if the key exists. The second changes only what it ends with, and is no write."""
    ADD_TO_COUNTER: Final = 23
    """ADD, and a condition: the key is missing, or a counter of eight bytes. From `ONE_REQUEST` on."""
    INCREMENT_QUIET: Final = 24
    """INCREMENT without its sum in the reply, so a commit may have any number of them. From `EXACT` on."""

    LEASED: Final = 32
    """Added to a kind that sets a value: the key ends with a lease, whose id the value begins with (`bound`)."""
    EXPIRING: Final = 64
    """The same for a key with a time to live of its own, in milliseconds."""


ATOMIC_KINDS: Final = frozenset(range(MutationKind.ADD, MutationKind.COMPARE_AND_CLEAR + 1))
"""Their result depends on the value that is there; only inside a commit, from `EXTENDED_OPERATIONS` on."""

LOOKUP_KINDS: Final = frozenset((*range(MutationKind.IF_ABSENT, MutationKind.EXPIRE + 1), MutationKind.INCREMENT_QUIET))
"""They look at their key first; only inside a commit, from `RESULTS` on."""

INCREMENT_KINDS: Final = (MutationKind.INCREMENT, MutationKind.INCREMENT_QUIET)

TIMED_KINDS: Final = (*INCREMENT_KINDS, MutationKind.EXPIRE)
"""Those of them that take a time to live."""


class Mutation(NamedTuple):
    """One change of one key. ``value`` is empty for DELETE. A stamped buffer still ends in its 10 placeholder bytes."""

    kind: int
    family: bytes
    key: bytes
    value: bytes = b""


BINDABLE_KINDS: Final = (MutationKind.SET, MutationKind.VERSIONSTAMPED_KEY, MutationKind.VERSIONSTAMPED_VALUE)
"""Those whose keys can end by themselves."""

BOUND_BYTES: Final = 8
"""Lease id or time to live at the beginning of the value of a bound mutation; big-endian."""


def bound(mutation: Mutation, *, lease_id: int = 0, ttl_ms: int = 0) -> Mutation:
    """The same mutation of a key that ends with a lease, or, without one, after a time to live."""
    kind = MutationKind.LEASED if lease_id else MutationKind.EXPIRING
    number = (lease_id or ttl_ms).to_bytes(BOUND_BYTES, "big")
    return mutation._replace(kind=mutation.kind | kind, value=number + mutation.value)


class GrantLease(NamedTuple):
    """A new lease; its id is the version at which it is granted."""

    ttl_ms: int
    owner: bytes = b""
    """The user who alone may renew, use and end it, beside administrators; empty: everybody may."""
    queue: bytes = b""
    """Prefix of the queue in which it takes the last place (`queues`); empty: none."""
    holder: bytes = b""
    """The value of that place."""


class RevokeLease(NamedTuple):
    """The end of a lease, and of its keys."""

    lease_id: int
    by: bytes = b""
    """The user who wants it; refused if the lease belongs to another one. Empty: an administrator, or no matter."""


class Fence(NamedTuple):
    """Excludes writes that their client has given up: those that are not decided yet will be refused."""

    identities: tuple[tuple[bytes, int], ...]
    """The client id and the request id of each write."""


class AccessChange(NamedTuple):
    """
    New records of who may do what; opaque here, `security.accounts` reads them.

    It takes effect only if nothing has changed since ``expected``, so that two administrators cannot undo each other.
    """

    expected: int
    """Version of the latest change that its author knew; 0: none."""
    closed: bool
    """Whether rights are enforced from now on."""
    records: tuple[tuple[bytes, bytes], ...]
    """Names of accounts, and what is known of them from now on; an empty record removes the account."""


class KeyRange(NamedTuple):
    """Keys with begin <= key < end in one family."""

    family: bytes
    begin: bytes
    end: bytes


SORTED_AT_ONCE: Final = 1000
"""Ranges that are sorted or compared between two yields: about a millisecond."""


def merged(ranges: Sequence[KeyRange]) -> Generator[None, None, list[KeyRange]]:
    """The same keys in as few ranges as possible, in ascending order; yields where others may be served."""
    runs: list[list[KeyRange]] = []
    for start in range(0, len(ranges), SORTED_AT_ONCE):
        if start:
            yield
        # Two passes over single fields are three times as fast as one over whole ranges.
        run = sorted(sorted(ranges[start : start + SORTED_AT_ONCE], key=itemgetter(1)), key=itemgetter(0))
        if runs and runs[-1][-1] <= run[0]:
            runs[-1] += run  # clients send them in order, and then there is nothing to merge
        else:
            runs.append(run)
    result: list[KeyRange] = []
    last_family, last_end = None, b""
    for position, wanted in enumerate(heapq.merge(*runs), 1):
        family, begin, end = wanted
        if family != last_family or begin > last_end:
            result.append(wanted)
            last_family, last_end = family, end
        elif end > last_end:
            result[-1], last_end = KeyRange(family, result[-1].begin, end), end
        if position % SORTED_AT_ONCE == 0:
            yield
    return result


class AtomicCommit(NamedTuple):
    """A transaction: conflict set checked against ``read_version``, then all mutations at one version, in order."""

    read_version: int
    mutations: tuple[Mutation, ...]
    conflict_keys: tuple[bytes, ...] = ()
    """Single keys of the default family."""
    conflict_ranges: tuple[KeyRange, ...] = ()
    existing_style: bool = True
    """Without ``client_id``: a read version below the watermark answers CONFLICT (contract section 5.3)."""

    @property
    def clears(self) -> bool:
        """Whether it deletes a range."""
        return any(mutation.kind == MutationKind.CLEAR_RANGE for mutation in self.mutations)


type WriteOperation = Mutation | AtomicCommit | GrantLease | RevokeLease | AccessChange | Fence


class Applied(NamedTuple):
    """A write took effect, now or, for a known retry, earlier. Generated data in list order (contract 3.5)."""

    generated_keys: tuple[bytes, ...] = ()
    generated_values: tuple[bytes, ...] = ()
    version: int = 0
    """The version at which it took effect, if that is not the index of this entry but of its first attempt; else 0."""
    unmet: bool = False
    """A condition did not hold, and the effect is none."""
    existed: int = 0
    """How many operations REMOVE and EXPIRE found their key."""
    numbers: tuple[int, ...] = ()
    """What the increments came to, in their order."""


APPLIED: Final = Applied()
"""The outcome of nearly every write, shared, so that apply allocates nothing for it."""

UNMET: Final = Applied(unmet=True)
