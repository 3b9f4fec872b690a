"""Bugs that make the memory cache lie, which `kvorum_sim.cache` notices."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_LEADER: Final = "cache.leader:Leader"
_OUTCOMES: Final = "cache.outcomes:Outcomes"
_CALLS: Final = "kvorum_client._calls.cache:CacheCalls"

BUGS: Final = (
    Bug(
        "cache: deposed leader acknowledges a delete",
        0,
        "A leader answers a write without a quorum, while its heir keeps the key.",
        (
            edit(
                f"{_LEADER}._acknowledge",
                ("self._confirm(confirmed, lambda _: pending.refused(_UNCONFIRMED), deadline)", "confirmed()"),
            ),
        ),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: next leader's round confirms a write",
        0,
        "A leader that has stepped down takes the answer of its heir for a confirmation of its own leadership.",
        (edit(f"{_LEADER}._confirm", ("if self._leads_in(term):", "if True:")),),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: strict read without a quorum",
        0,
        "A strict read relies on an earlier confirmation, as a plain read does.",
        (edit(f"{_LEADER}.serve", ("request.is_strict or ", "")),),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: plain read relies on an old confirmation",
        0,
        "A deposed leader answers plain reads for twice the stated time.",
        (edit(f"{_LEADER}._is_fresh", ("< STALE_S", "< 2 * STALE_S")),),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: client goes back to an earlier leader",
        0,
        "A client that knows of a newer value takes a plain read's answer from a deposed leader.",
        (Edit(f"{_CALLS}.read", (("if informants.switches == switches:", "if True:"),)),),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: other nodes go unnoticed",
        0,
        "A client does not notice that a node has answered which may know of a newer leader.",
        (Edit("kvorum_client._calls.informants:Informants.switch_to", (("self.switches += 1", "pass"),)),),
        kinds=("deposed leader",),
    ),
    Bug(
        "cache: entries survive into a later leadership",
        0,
        "A node that leads again has the entries that were deleted under another leader.",
        (edit(f"{_LEADER}._forget", ("self.caches.forget()", "pass")),),
        kinds=("returning leader",),
    ),
    Bug(
        "cache: repeated increment counts twice",
        0,
        "A write whose reply was lost is done again.",
        (
            edit(
                f"{_OUTCOMES}.known",
                ("latest is not None and latest[0] >= identity", "latest is not None and latest[0] > identity"),
            ),
        ),
        kinds=("lost reply",),
    ),
    Bug(
        "cache: increment repeated after its outcome is forgotten",
        0,
        "A client sends a write with a new epoch, although an attempt in the forgotten epoch may have been done.",
        (Edit(f"{_CALLS}._in_the_epoch", ((" and clock() - began < EPOCH_S_MIN", ""),)),),
        kinds=("lost reply",),
    ),
    Bug(
        "cache: set with a late reply is begun anew",
        0,
        "A blocking caller gives a prepared set up, and repeats it under a new identity.",
        (Edit(f"{_CALLS}.try_write", (("return run(", "return None and run("),)),),
        kinds=("late reply",),
    ),
    Bug(
        "cache: set is done again by the next leader",
        0,
        "A set whose reply was lost with its leader stores a value that others have read and deleted.",
        (Edit("kvorum_client._calls.cache:_is_in_doubt", (("not in _REMOVALS", "in _COUNTED_ONCE"),)),),
        kinds=("reply lost with its leader",),
    ),
    Bug(
        "cache: increment is done again by the next leader",
        0,
        "An increment whose reply was lost with its leader counts under both leaders.",
        (Edit("kvorum_client._calls.cache:_is_in_doubt", (("not in _REMOVALS", 'in ("SET", "ADD")'),)),),
        kinds=("reply lost with its leader",),
    ),
    Bug(
        "cache: given-up set overtakes a later delete",
        0,
        "The leader does not exclude the writes that a client has given up.",
        (edit(f"{_OUTCOMES}.note", ("len(request.abandoned)", "0")),),
        kinds=("late write",),
    ),
    Bug(
        "cache: cancelled set is noted too late",
        0,
        "A write that follows a cancel in the same turn of the loop does not exclude the cancelled write.",
        (Edit(f"{_CALLS}.write", (("if self._tasks_writing:", "if False:"),)),),
        kinds=("late write",),
    ),
    Bug(
        "cache: write of another epoch is done",
        0,
        "A late write is done by a leader that has never known, or has forgotten, that it was given up.",
        (edit(f"{_OUTCOMES}.known", ("request.epoch not in (self._epoch, self._former_epoch)", "not request.epoch")),),
        kinds=("late write",),
    ),
    Bug(
        "cache: every add wins",
        0,
        "An add overwrites a key that exists.",
        (edit("cache.cache:Cache.write", ("if kind == Kind.SET:", "if kind in (Kind.SET, Kind.ADD):")),),
        kinds=("lost reply",),
    ),
    Bug(
        "cache: entries lost within a leadership",
        0,
        "A leader empties its caches whenever an epoch ends.",
        (edit(f"{_LEADER}._new_epoch", ("self._epoch += 1", "self._epoch += 1; self.caches.forget()")),),
        kinds=("lost reply",),
    ),
)
