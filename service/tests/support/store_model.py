"""A model of the state machine, and strategies for logs to apply to both."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import strategies as st

from kvorum.core.operations import Applied, AtomicCommit, KeyRange, Mutation, MutationKind

FAMILIES = [b"", b"f", b"g"]
KEYS = [b"\x00", b"a", b"a\x00", b"aa", b"b", b"\xff", b"\xff\xff"]
BOUNDS = [b"", *KEYS, b"c"]


def mutations():
    """Any mutation over few keys."""
    family, key = st.sampled_from(FAMILIES), st.sampled_from(KEYS)
    value = st.sampled_from([b"", b"v", b"w" * 1024, b"x" * 1025])
    return st.one_of(
        st.builds(Mutation, st.just(MutationKind.SET), family, key, value),
        st.builds(Mutation, st.just(MutationKind.SET), st.just(b""), key, value),
        st.builds(Mutation, st.just(MutationKind.DELETE), family, key),
        st.builds(Mutation, st.just(MutationKind.VERSIONSTAMPED_KEY), family, st.just(b"a" + b"." * 10), value),
        st.builds(
            Mutation, st.just(MutationKind.VERSIONSTAMPED_VALUE), family, key, st.sampled_from([b"p" * 12, b"short"])
        ),
    )


def commits():
    """Any commit; read versions are near the log's length, so that all verdicts occur."""
    ranges = st.builds(KeyRange, st.sampled_from([*FAMILIES, b"?"]), st.sampled_from(BOUNDS), st.sampled_from(BOUNDS))
    return st.builds(
        AtomicCommit,
        st.integers(-1, 24),
        st.lists(mutations(), max_size=4).map(tuple),
        st.lists(st.sampled_from(KEYS), max_size=2).map(tuple),
        st.lists(ranges, max_size=2).map(tuple),
        st.booleans(),
    )


LOGS = st.lists(st.one_of(mutations(), commits(), st.just("noop")), max_size=24)
CUTS = st.sets(st.integers(0, 24))
"""Positions at which a log is cut into groups."""


class Model:
    """State as a dict: (family, key) to its writes, oldest first."""

    def __init__(self):
        self.writes: dict[tuple[bytes, bytes], list[tuple[int, bytes | None]]] = {}
        self.families = {b"": 0}
        self.last_commit_version = 0

    def apply(self, index, operation):
        """Outcome of one entry: a refusal's code, an Applied, or None."""
        if operation == "noop":
            return None
        if isinstance(operation, AtomicCommit):
            code = self.verdict(index, operation)
            if code:
                return code
            operations = operation.mutations
        else:
            operations = (operation,)
        keys, values, net = [], [], {}
        for kind, family, key, value in operations:
            stamp = index.to_bytes(8, "big") + (len(keys) + len(values)).to_bytes(2, "big")
            if kind == MutationKind.VERSIONSTAMPED_KEY:
                keys.append(key[:-10] + stamp)
                net[family, keys[-1]] = value
            elif kind == MutationKind.VERSIONSTAMPED_VALUE:
                if len(value) < 10:
                    return "INVALID_OPERATION"
                values.append(value[:-10] + stamp)
                net[family, key] = values[-1]
            else:
                net[family, key] = value if kind == MutationKind.SET else None
        for (family, key), value in net.items():
            self.families.setdefault(family, index)
            self.writes.setdefault((family, key), []).append((index, value))
        self.last_commit_version = index
        return Applied(tuple(keys), tuple(values))

    def verdict(self, index, commit):
        """Code of the conflict rule, or None."""
        if not commit.conflict_keys and not commit.conflict_ranges:
            return None
        if commit.read_version < 0:
            return "INVALID_ARGUMENT"
        if commit.read_version >= index:
            return "FUTURE_VERSION"
        for (family, key), writes in self.writes.items():
            if writes[-1][0] <= commit.read_version:
                continue
            if family == b"" and key in commit.conflict_keys:
                return "CONFLICT"
            if any(family == item.family and item.begin <= key < item.end for item in commit.conflict_ranges):
                return "CONFLICT"
        return None

    def read(self, family, key, version):
        """Value at a version."""
        value = None
        for written, candidate in self.writes.get((family, key), []):
            if written <= version:
                value = candidate
        return value

    def pairs(self, family, begin, end, version):
        """Live pairs with begin <= key < end at a version."""
        keys = sorted(key for of, key in self.writes if of == family and begin <= key < end)
        found = [(key, self.read(family, key, version)) for key in keys]
        return [(key, value) for key, value in found if value is not None]


def coded(outcomes):
    """Outcomes with refusals as their codes."""
    return [getattr(outcome, "code", outcome) for outcome in outcomes]


def apply_in_groups(store, operations, cuts):
    """Apply a log cut into groups; returns coded outcomes."""
    outcomes = []
    borders = sorted({0, len(operations), *(cut for cut in cuts if cut < len(operations))})
    for first, end in pairwise(borders):
        outcomes += store.group(*operations[first:end])
    return coded(outcomes)
