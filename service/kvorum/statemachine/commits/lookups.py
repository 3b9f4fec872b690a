"""
Operations of a commit that look at their key first: conditions, increments, and those that keep or change its end.

Like atomic operations they see what stands before them in the commit and in the log, and conflict with nobody. What
they find out goes back to the client, and its session keeps it for a retry (`retries`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.core.errors import ErrorCode, Refusal
from kvorum.core.operations import INCREMENT_KINDS, UNMET, MutationKind
from kvorum.statemachine.commits.counters import incremented
from kvorum.statemachine.expiry.expiry import ENDLESS
from kvorum_idl.values import INCREMENTS_MAX, as_counter

if TYPE_CHECKING:
    from collections.abc import Callable

    from kvorum.core.operations import Applied, Mutation
    from kvorum.statemachine.commits.atomic import NewestValues
    from kvorum.statemachine.commits.clearing import CommitClears, Net
    from kvorum.statemachine.expiry.expiry import Binding

_READING_VALUES: Final = (MutationKind.IF_EQUAL, *INCREMENT_KINDS)


class Lookups:
    """The operations of one commit that look at their key first, such as conditions and increments."""

    def __init__(
        self,
        values: NewestValues,
        stored_binding: Callable[[bytes, bytes], Binding | None],
        net: Net,
        bindings: dict[tuple[bytes, bytes], Binding],
    ) -> None:
        """
        Begin with nothing found out.

        Args:
            values: Of keys before the commit.
            stored_binding: What an existing key, by family and name, ends with before the commit.
            net: What the commit writes; these operations add to it.
            bindings: What its keys end with, also those that it does not write; the same.
        """
        self._values = values
        self._stored_binding = stored_binding
        self._net = net
        self._bindings = bindings
        self.existed = 0
        self.numbers: list[int] = []

    def stage(
        self, mutation: Mutation, binding: Binding | None, clears: CommitClears | None
    ) -> Applied | Refusal | None:
        """Add the effect of one operation to the commit; or give the outcome with which that ends, writing nothing."""
        kind, family, key, operand = mutation
        at = family, key
        whole = kind in _READING_VALUES
        found = self._net[at] if at in self._net else self._values.get(family, key, clears, whole=whole)
        if kind == MutationKind.IF_ABSENT:
            return None if found is None else UNMET
        if kind == MutationKind.IF_EQUAL:
            return None if found == operand else UNMET
        if kind in (MutationKind.REMOVE, MutationKind.EXPIRE):
            if found is not None:
                self.existed += 1
                self._bindings[at] = binding or ENDLESS
                if kind == MutationKind.REMOVE:
                    self._net[at] = None
            return None
        if kind in INCREMENT_KINDS:
            number = self._count(mutation, found)
            if isinstance(number, Refusal):
                return number
            counter = as_counter(number)
            assert counter is not None
            if (operand := counter) == found:
                return None
        self._bindings[at] = (binding if found is None else self._binding(at, clears)) or ENDLESS
        self._net[at] = operand
        return None

    def _count(self, mutation: Mutation, found: bytes | None) -> int | Refusal:
        answers = mutation.kind == MutationKind.INCREMENT
        if answers and len(self.numbers) == INCREMENTS_MAX:
            text = f"a commit has at most {INCREMENTS_MAX} INCREMENTs; use INCREMENT_QUIET, which has no limit"
            return Refusal(ErrorCode.TOO_LARGE, text)
        number = incremented(found, mutation.value)
        if answers and not isinstance(number, Refusal):
            self.numbers.append(number)
        return number

    def _binding(self, at: tuple[bytes, bytes], clears: CommitClears | None) -> Binding | None:
        """What a key that exists ends with at this point of the commit."""
        if at in self._bindings:
            return self._bindings[at]
        if at in self._net or (clears is not None and clears.has_written(at)):
            return None
        return self._stored_binding(*at)


class LookupsInBacklog(Lookups):
    """REMOVE deletes an overdue key at once. So its commit does not rely on that key's absence, and need not wait."""

    def stage(
        self, mutation: Mutation, binding: Binding | None, clears: CommitClears | None
    ) -> Applied | Refusal | None:
        """See `Lookups.stage`."""
        missed = self._values.missed
        before = len(missed)
        outcome = super().stage(mutation, binding, clears)
        if mutation.kind == MutationKind.REMOVE and len(missed) > before:
            del missed[before:]
            self._net[mutation.family, mutation.key] = None
        return outcome
