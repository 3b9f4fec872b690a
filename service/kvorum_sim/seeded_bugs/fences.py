"""Bugs in the fence, which keeps a write that was given up from landing on a later call."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_FENCE: Final = "kvorum_client._calls.fence"
_KINDS: Final = ("abandoned writes",)

BUGS: Final = (
    Bug(
        "no fence after a timeout",
        0,
        "The client forgets a write that has run out of time.",
        (Edit(f"{_FENCE}:Fence.note", ((" and problem.outcome_known", ""),)),),
        kinds=_KINDS,
    ),
    Bug(
        "no fence after a cancel",
        0,
        "The client remembers only writes that ended with an error of its own.",
        (Edit(f"{_FENCE}:Fence.note", (("if not (", "if isinstance(problem, KvorumError) and not ("),)),),
        kinds=_KINDS,
    ),
    Bug(
        "read passes the fence",
        0,
        "Only writes wait for the fence. A read finds nothing, and the write that was given up lands afterwards.",
        (Edit(f"{_FENCE}:must_wait", (("if kind is CallKind.READ and", "if False and"),)),),
        kinds=_KINDS,
    ),
    Bug(
        "fence covers one write of many",
        0,
        "The fence names only the oldest write, and the client forgets them all.",
        (Edit(f"{_FENCE}:Fence._exclude", (('{"identities": packed}', '{"identities": packed[:24]}'),)),),
        kinds=_KINDS,
    ),
    Bug(
        "fence excludes an awaited write",
        0,
        "The fence also names the write after each one that was given up.",
        (
            Edit(
                f"{_FENCE}:Fence.note",
                (("request_id] = None", "request_id] = self.abandoned[client_id, request_id + 1] = None"),),
            ),
        ),
        kinds=_KINDS,
    ),
    Bug(
        "fence ignored by the state machine",
        0,
        "A fence is acknowledged, and uses up no request id.",
        (edit("statemachine.commits.group:ApplyGroup._fence", ("enumerate(fence.identities, 1)", "()")),),
        kinds=_KINDS,
    ),
)
