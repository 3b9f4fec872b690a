"""
The whole contract against a model that fits on a page: whatever clients do in whatever order, both say the same.

The node's own edge, state machine and layout answer; only the log is left out. `KVORUM_MODEL_EXAMPLES` makes more than
the usual 200 stories of 30 to 50 steps.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import kvorum_idl
from kvorum.core.cluster_version import NEWEST, encode_version
from kvorum.core.entries import Entry, EntryKind

if TYPE_CHECKING:
    from collections.abc import Callable

IDL = kvorum_idl.load()
EXAMPLES = int(os.environ.get("KVORUM_MODEL_EXAMPLES", "100"))

KEYS = [b"a", b"a\x00", b"b", b"c", b"d", b"\xff\x01"]
BOUNDS = [b"", *KEYS, b"\xff", b"\xff\xff"]
FAMILIES = ["default", "other"]
key, bound, family = st.sampled_from(KEYS), st.sampled_from(BOUNDS), st.sampled_from(FAMILIES)
value = st.sampled_from([b"", b"\x01", b"\xff\xff", b"word"])
back = st.integers(0, 6)
"""A read version so many changes ago."""

Change = tuple[int, str, bytes, "bytes | None", bool]
"""Version, family, key, new value or None, whether the key ended by itself."""

OPERATIONS: dict[str, Callable[[bytes | None, bytes], bytes | None]] = {
    "set": lambda _, operand: operand,
    "delete": lambda _, __: None,
    "ADD": lambda old, operand: _number(old, operand, lambda a, b: a + b),
    "MAX": lambda old, operand: _number(old, operand, max),
    "BYTE_MIN": lambda old, operand: operand if old is None else min(old, operand),
    "APPEND_IF_FITS": lambda old, operand: (old or b"") + operand,
    "COMPARE_AND_CLEAR": lambda old, operand: None if old == operand else old,
}


def _number(old: bytes | None, operand: bytes, combine: Callable[[int, int], int]) -> bytes:
    if old is None:
        return operand
    size = len(operand)
    present = int.from_bytes(old[:size], "little")
    return (combine(present, int.from_bytes(operand, "little")) % (1 << 8 * size)).to_bytes(size, "little")


@dataclass
class Model:
    """What a client may believe."""

    changes: list[Change] = field(default_factory=list)
    versions: list[int] = field(default_factory=lambda: [1])
    leases: dict[int, dict[tuple[str, bytes], int]] = field(default_factory=dict)

    def at(self, version: int, name: str) -> dict[bytes, bytes]:
        """Keys and values of a family at a version."""
        state: dict[bytes, bytes] = {}
        for changed, where, which, new, _ in self.changes:
            if changed <= version and where == name:
                state.pop(which, None)
                if new is not None:
                    state[which] = new
        return dict(sorted(state.items()))

    def write(self, version: int, changes: dict[tuple[str, bytes], bytes | None], *, expired: bool = False) -> None:
        """One commit."""
        self.versions.append(version)
        self.changes += [(version, *where, changes[where], expired) for where in sorted(changes)]

    def wrote(self, name: str, begin: bytes, end: bytes, above: int) -> bool:
        """Whether somebody wrote there since."""
        return any(version > above and where == name and begin <= k < end for version, where, k, _, _ in self.changes)


class Story:
    """Carries out steps on both sides."""

    def __init__(self, edge: Any) -> None:
        edge.executor.apply_group([Entry.create(1, 1, EntryKind.CLUSTER_VERSION, 0, encode_version(NEWEST))])
        self.executor = edge.executor
        self.line = edge.line()
        self.model = Model()

    @property
    def version(self) -> int:
        return int(self.executor.applied_index)

    def past(self, steps: int) -> int:
        return self.model.versions[max(0, len(self.model.versions) - 1 - steps)]

    async def set_key(self, name: str, k: bytes, new: bytes, lease: int) -> None:
        """Perhaps with a lease, perhaps with one that has ended."""
        leases = self.model.leases
        chosen = [None, *leases, 7][lease % (len(leases) + 2)]
        reply = await self.line.call("setKey", key=k, value=new, column_family=name, lease_id=chosen)
        if chosen is not None and chosen not in leases:
            assert (reply.success, reply.error_code) == (False, "LEASE_NOT_FOUND")
            return
        assert reply.success
        self.model.write(self.version, {(name, k): new})
        if chosen is not None:
            leases[chosen][name, k] = self.version

    async def commit(self, read: int, operations: list[Any], conflicts: list[Any], cleared: list[Any]) -> None:
        """Any operations behind any conflict set."""
        read_version = self.past(read)
        sent = [IDL.Operation(type=kind, key=k, value=v, column_family=name) for kind, name, k, v in operations]
        sent += [IDL.Operation(type="CLEAR_RANGE", key=b, value=e, column_family=name) for name, b, e in cleared]
        ranges = [(name, b, e) for name, b, e in conflicts if b < e]
        watched = [IDL.ConflictRange(begin_key=b, end_key=e, column_family=name) for name, b, e in ranges]
        reply = await self.line.call(
            "atomicCommit", read_version=read_version, operations=sent, read_conflict_keys=[],
            read_conflict_ranges=watched,
        )  # fmt: skip
        if any(self.model.wrote(*each, read_version) for each in ranges):
            assert (reply.success, reply.error_code) == (False, "CONFLICT")
            return
        assert reply.success
        assert reply.committed_version == self.version
        state = {name: self.model.at(self.version, name) for name in FAMILIES}
        changes: dict[tuple[str, bytes], bytes | None] = {}
        for kind, name, k, v in operations:
            new = OPERATIONS[kind](state[name].get(k), v)
            if kind.isupper() and new is not None and new == state[name].get(k):
                continue  # an atomic operation that leaves a value as it is counts as no write
            changes[name, k] = new
            state[name].pop(k, None)
            if new is not None:
                state[name][k] = new
        for name, b, e in cleared:
            for k in [k for k in state[name] if b <= k and (not e or k < e)]:
                del state[name][k]
                changes[name, k] = None
        self.model.write(self.version, changes)

    async def get_range(self, name: str, ago: int, begin: bytes, end: bytes, flags: list[bool], limit: int) -> None:
        """At a version, with every flag."""
        version = self.past(ago)
        with_begin, with_end, reverse = flags
        reply = await self.line.call(
            "snapshotGetRange", read_version=version, column_family=name, begin_key=begin, end_key=end, limit=limit,
            begin_or_equal=with_begin, end_or_equal=with_end, reverse=reverse, deadline_ms=9000,
        )  # fmt: skip
        if reply.error_code == "INVALID_ARGUMENT":
            assert not any(where == name and changed <= version for changed, where, _, _, _ in self.model.changes)
            return
        found = [
            (k, v)
            for k, v in self.model.at(version, name).items()
            if (begin < k or (with_begin and k == begin)) and (k < end or (with_end and k == end))
        ]
        found = found[::-1] if reverse else found
        shown = found[:limit] if limit else found
        assert [(pair.key, pair.value) for pair in reply.key_values] == shown
        assert reply.has_more == (len(shown) < len(found))
        assert reply.next_key == (found[len(shown)][0] if reply.has_more else None)

    async def get(self, name: str, k: bytes) -> None:
        """The newest value."""
        reply = await self.line.call("get", key=k, column_family=name)
        expected = self.model.at(self.version, name).get(k)
        assert (reply.found, reply.value, reply.error) == (expected is not None, expected or b"", None)

    async def get_many_and_keys(self, name: str, ago: int, begin: bytes, end: bytes, limit: int) -> None:
        """At a version, and without values."""
        at = {"column_family": name, "read_version": self.past(ago)}
        state = self.model.at(self.past(ago), name)
        reply = await self.line.call("getMany", keys=KEYS, **at)
        assert [found.value for found in reply.results] == [state.get(k) for k in KEYS]
        reply = await self.line.call("getKeys", begin_key=begin, end_key=end, limit=limit, **at)
        found = [k for k in state if begin <= k < end]
        assert (reply.keys, reply.count) == (found[:limit], len(found[:limit]))
        assert reply.next_key == next(iter(found[limit:]), None)

    async def watch(self, ago: int, name: str, begin: bytes, end: bytes) -> None:
        """All that happened since, in order."""
        since = self.past(ago)
        wanted = IDL.WatchRange(begin_key=begin, end_key=end, column_family=name)
        reply = await self.line.call("watch", ranges=[wanted], from_version=since, timeout_ms=0)
        seen = [(e.version, e.column_family, e.key, e.value, bool(e.expired)) for e in reply.events]
        assert seen == [
            each for each in self.model.changes if each[0] > since and each[1] == name and begin <= each[2] < end
        ]
        assert reply.success
        assert reply.resume_version == self.version

    async def grant(self) -> None:
        """A lease of its own."""
        reply = await self.line.call("grantLease", ttl_ms=10_000)
        assert reply.success
        self.model.leases[reply.lease_id] = {}

    async def revoke(self, which: int) -> None:
        """Its keys go at one version, but for those that were written since."""
        if not self.model.leases:
            return
        lease = [*self.model.leases][which % len(self.model.leases)]
        reply = await self.line.call("revokeLease", lease_id=lease)
        assert reply.success
        newest = {(name, k): version for version, name, k, _, _ in self.model.changes}
        bound = {where: None for where, version in self.model.leases.pop(lease).items() if newest[where] == version}
        self.model.write(self.version, bound, expired=True)  # type: ignore[arg-type]


place = st.tuples(family, bound, bound)
operation = st.tuples(st.sampled_from([*OPERATIONS]), family, key, value.filter(len))
STEPS = st.one_of(
    st.tuples(st.just("set_key"), family, key, value, st.integers(0, 5)),
    st.tuples(st.just("set_key"), family, key, value, st.just(0)),
    st.tuples(st.just("commit"), back, st.lists(operation, max_size=4), st.lists(place, max_size=2),
              st.lists(place, max_size=1)),
    st.tuples(st.just("get_range"), family, back, bound, bound, st.lists(st.booleans(), min_size=3, max_size=3),
              st.integers(0, 4)),
    st.tuples(st.just("get"), family, key),
    st.tuples(st.just("get_many_and_keys"), family, back, bound, bound, st.integers(1, 4)),
    st.tuples(st.just("watch"), back, family, bound, bound),
    st.tuples(st.just("grant")),
    st.tuples(st.just("revoke"), st.integers(0, 5)),
)  # fmt: skip


@pytest.mark.slow
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(story=st.lists(STEPS, min_size=30, max_size=50))
async def test_model_and_node_tell_the_same_story(make_edge: Callable[..., Any], story: list[Any]) -> None:
    """Sets, commits, atomic operations, clears, leases, reads now and in the past, and watches."""
    both = Story(make_edge())
    await both.grant()
    for name, *arguments in story:
        await getattr(both, name)(*arguments)
