"""Bugs in watches: changes that a watcher misses, gets twice, or in another order."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_UNIT: Final = ("unit/thrift/test_thrift_watch.py",)

BUGS: Final = (
    Bug(
        "watch begins to wait too late",
        0,
        "The first change behind the last reply wakes nobody, and is behind the version to go on from.",
        (edit("thrift.adapter.watchers:Watchers.wait", ("state.applied_index", "state.applied_index + 1")),),
        kinds=("client cut",),
        tests=_UNIT,
    ),
    Bug(
        "watch repeats changes",
        0,
        "Changes that were applied together come whole, also if the watcher has seen the first of them.",
        (edit("statemachine.reads.feed:Commits.select", ("if above > self.after:", "if False:")),),
        kinds=("client cut",),
        tests=("unit/statemachine/test_feed.py", *_UNIT),
    ),
    Bug(
        "watch in the order of the log record",
        0,
        "The changes of a commit come in the order in which its client named them, not in that of their keys.",
        (
            edit(
                "statemachine.reads.feed:Commits.__init__",
                ("if count > 1 and len(set(versions)) < count:", "if False:"),
            ),
        ),
        kinds=("client cut",),
        tests=("unit/statemachine/test_feed.py",),
    ),
    Bug(
        "watcher restarts behind half a commit",
        0,
        "The client names a version as reached while it still has changes of that commit to hand out.",
        (Edit("kvorum_client._calls.read_ahead:Backlog.add", ((" and batch[-1][2].version != event.version:", ":"),)),),
        kinds=("client cut",),
    ),
    Bug(
        "watch over a gap",
        0,
        "A watcher whose next changes are not kept any more goes on with those that are, and is not told.",
        (edit("thrift.adapter.watch:WatchCall._is_gone", ("if self.position >= low_watermark:", "if True:")),),
        tests=_UNIT,
    ),
    Bug(
        "watch reply divides a commit",
        0,
        "A reply that is full ends with a part of a commit, whose rest comes again.",
        (edit("thrift.adapter.watch:WatchCall._answer", ("self.events[: self.whole]", "self.events")),),
        tests=_UNIT,
    ),
    Bug(
        "past: client that only watches loses the cluster",
        0,
        "It never asks who the members are, and waits for ever once all nodes it was given have been replaced.",
        (
            Edit("kvorum_client._calls.watch:WatchCalls.ask", (("self._caller.nodes.keep_up()", "pass"),)),
            Edit("kvorum_client._monitor.leader:LeaderTracker.choose", (("self.keep_up()", "pass"),)),
            Edit("kvorum_client._nodes.topology:Topology._members_due", (("self._names_nodes or ", ""),)),
        ),
        tests=("../../client/tests/test_client_watch.py",),
    ),
)
