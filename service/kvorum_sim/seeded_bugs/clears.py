"""Bugs in atomic operations and in clears of whole ranges."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_CLEARS: Final = ("unit/statemachine/test_clears.py",)
_ATOMIC: Final = ("unit/statemachine/test_atomic.py",)

BUGS: Final = (
    Bug(
        "atomic operation blind in its group",
        73,
        "An atomic operation works on the value of the store, whatever earlier entries of the group have written.",
        (edit("statemachine.commits.atomic:NewestValues.get", ("if version is None:", "if True:")),),
        tests=_ATOMIC,
    ),
    Bug(
        "missing value taken for zero",
        0,
        "MIN and AND of a key that does not exist work on zeros, as they did before FoundationDB changed them.",
        (
            Edit(
                "kvorum_idl.values:combined",
                (('None if name == "COMPARE_AND_CLEAR" else operand', 'ATOMIC_OPERATIONS[name](b"", operand)'),),
            ),
        ),
        tests=_ATOMIC,
    ),
    Bug(
        "small requests make a group of any size",
        0,
        "The values that atomic operations make do not count for the size of a group.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup._stage_mutations",
                ("self.full or self._atomic_bytes > ATOMIC_BYTES_MAX", "self.full"),
            ),
        ),
        tests=_ATOMIC,
    ),
    Bug(
        "clear in the middle of a group",
        73,
        "A clear looks at the store before the entries in front of it are written.",
        (
            edit(
                "statemachine.commits.group:ApplyGroup.stage_other",
                ("(isinstance(operation, AtomicCommit) and operation.clears)", "False"),
            ),
        ),
        tests=_CLEARS,
    ),
    Bug(
        "garbage decides how a range is cleared",
        70,
        "Tombstones that only wait for the sweep count, so replicas clear the same range in different ways.",
        (
            edit(
                "statemachine.commits.clearing:CommitClears._few_keys",
                ("elif row_version(row) > self._low_watermark:", "elif True:"),
            ),
        ),
        tests=_CLEARS,
    ),
    Bug(
        "clear is no conflict",
        73,
        "Whoever has read a key of a range that was cleared at once may commit.",
        (edit("statemachine.reads.clears:Clears.wrote", ("if not clears:", "if True:")),),
        tests=_CLEARS,
    ),
    Bug(
        "cleared value comes back",
        0,
        "A read in the past finds the value before a clear, if the key was written again behind it.",
        (edit("statemachine.reads.clears:hides", ("written < clear.version <= version and", "False and")),),
        tests=_CLEARS,
    ),
    Bug(
        "clear forgotten before its garbage",
        0,
        "The sweep forgets a clear and leaves what it has hidden.",
        (edit("statemachine.upkeep.sweep:sweep_clears", ("    for clear in passed:", "    for clear in ():")),),
        tests=_CLEARS,
    ),
    Bug(
        "living keys swept with a cleared range",
        0,
        "Where much of a cleared range is garbage, the sweep takes keys that were written again with it.",
        (
            edit(
                "statemachine.upkeep.sweep:_end_of_garbage",
                ('alive = next(iter(engine.iterate(key, clear.end)), (clear.end, b""))[0]', "alive = clear.end"),
            ),
        ),
        tests=_CLEARS,
    ),
)
