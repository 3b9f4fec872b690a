"""
Bugs in the rule of witnesses. With each of them, a caller of `kvorum_sim.witnesses` gets an old value.

Both the leader and the follower guard against a copied volume. Either guard is enough, so those bugs remove both.

The limit to sets and deletes has no bug here. Without that limit, an add or an increment could see an unacknowledged
write of a deposed leader. That breaks no promise, because both are atomic only within one leadership.
"""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_QUORUM: Final = "cluster.witnesses:are_a_quorum"
_SPARE: Final = "cluster.witnesses:Witnesses.spare_the_round"
_REPEATS: Final = "kvorum_client._calls.witnesses:repeats_mark"
_CONFIRMS: Final = "kvorum_client._calls.witnesses:Round.confirms"
_CALLER: Final = "kvorum_client._calls.direct:DirectCaller"

_NAMED: Final = "_MARK % (link.process, term) in marks"
_DISMISSAL: Final = "line.loop.call_soon_threadsafe(witnesses.dismiss, question)"
_COPY_ENDS_DOUBT: Final = edit("cluster.peers:Peers._end_doubt", (" and self._has_leaders_commits()", ""))

BUGS: Final = (
    Bug(
        "witnesses: learner counts",
        89,
        "A witness counts although it is no voter.",
        (edit(_QUORUM, ("if not member.voter:", "if False:")),),
        kinds=("learning witness",),
    ),
    Bug(
        "witnesses: removed leader counts itself",
        89,
        "A leader counts its own vote although it is no voter any more.",
        (edit(_QUORUM, ("count = 0", "count = 1"), ("count += 1", "pass")),),
        kinds=("leaving leader",),
    ),
    Bug(
        "witnesses: process is not compared",
        89,
        "One follower's mark counts for every follower.",
        (edit(_QUORUM, (_NAMED, 'b".%x)" % term in marks')),),
        kinds=("too few witnesses",),
    ),
    Bug(
        "witnesses: term is not compared",
        89,
        "A deposed leader takes a mark of its heir's term.",
        (edit(_QUORUM, (_NAMED, 'b"(%x." % link.process in marks')),),
        kinds=("defecting witness",),
    ),
    Bug(
        "witnesses: replaced disk counts",
        89,
        "A witness counts although another data directory has its seat.",
        (edit(_QUORUM, ("link.incarnation == member.incarnation and ", "")),),
        kinds=("replaced witness",),
    ),
    Bug(
        "witnesses: neither side heeds a doubt",
        89,
        "A follower on an older copy gives a mark, and the leader counts it although it knows of the copy.",
        (
            edit("cluster.witnesses:Witnesses.own_mark", (" or standing.doubted", "")),
            edit("cluster.peers:Peers._position_received", ("peer in self.promises.doubted", "False")),
        ),
        kinds=("copied witness",),
    ),
    Bug(
        "witnesses: unheard copy counts",
        0,
        "A learner's copy ends its own doubt, and the leader trusts it for what an earlier process has shown.",
        (_COPY_ENDS_DOUBT, edit(_QUORUM, ("== link.process", "is not None"))),
        kinds=("unheard copy of a learner",),
    ),
    Bug(
        "witnesses: quorum lacks a vote",
        89,
        "A leader and one witness count as a majority of five.",
        (edit(_QUORUM, ("members.quorum", "members.quorum - 1")),),
        kinds=("too few witnesses",),
    ),
    Bug(
        "witnesses: new leader answers at once",
        90,
        "A leader answers before it knows what its predecessor has committed.",
        (edit(_SPARE, ("self._is_current(now)", "standing.is_leader")),),
        kinds=("new leader",),
    ),
    Bug(
        "witnesses: leader answers before it applies",
        90,
        "A leader's store lacks a write that a follower has acknowledged.",
        (edit(_SPARE, ("standing.applied_index >= machine.commit_index", "True")),),
        kinds=("stalled leader",),
    ),
    Bug(
        "witnesses: write renews the confirmation",
        89,
        "Plain reads of the cache rely on witnesses that only a client has heard.",
        (
            edit(
                "cache.leader:Leader._is_witnessed",
                ("return self.", "self._confirmed_at = self._clock(); return self."),
            ),
        ),
        kinds=("write at the deposed",),
    ),
    Bug(
        "witnesses: mark is not compared",
        91,
        "A caller takes any answer of a witness for a confirmation.",
        (Edit(_REPEATS, (("return ", "return answer.startswith(_ANSWER + u32(sequence)) or "),)),),
        kinds=("defecting witness",),
    ),
    Bug(
        "witnesses: silence confirms",
        91,
        "A caller takes the leader's reply if no witness has objected in time.",
        (Edit(_REPEATS, (("return ", "return not answer or "),)),),
        kinds=("silent witness",),
    ),
    Bug(
        "witnesses: late answer confirms the next call",
        91,
        "A caller keeps the line of a late witness, and does not compare the numbers of question and answer.",
        (
            Edit(_CONFIRMS, ((_DISMISSAL, "pool.lines.give_back(line)"),)),
            Edit(_REPEATS, (("return ", "return mark in answer or "),)),
        ),
        kinds=("late witness",),
    ),
    Bug(
        "witnesses: last witness decides",
        91,
        "Among five voters, one witness's confirmation outweighs the other's objection.",
        (Edit(_CONFIRMS, (("pool.lines.give_back(line)", "pool.lines.give_back(line); all_agree = True"),)),),
        kinds=("defecting witness",),
    ),
    Bug(
        "witnesses: late reply needs no witness",
        91,
        "A reply that is left to the loop counts whatever the witnesses have said.",
        (Edit(f"{_CALLER}._exchange_witnessed", (("(None, True)", "(None, reply is not None)"),)),),
        kinds=("late leader",),
    ),
    Bug(
        "witnesses: loop takes a void reply",
        91,
        "The loop finishes a void attempt as it finishes a late one.",
        (Edit(f"{_CALLER}._go_on", (("sent.discard(method)", "pass"), ("None if sent.is_void else sent", "sent"))),),
        kinds=("late leader",),
    ),
    Bug(
        "witnesses: void delete is acknowledged",
        91,
        "A delete that only a deposed leader has done counts.",
        (Edit(f"{_CALLER}._try_on_line", (("is_void=is_void", "is_void=False"),)),),
        kinds=("write at the deposed",),
    ),
    Bug(
        "witnesses: void set counts as not done",
        92,
        "The next leader stores a value that others have read and deleted.",
        (Edit(f"{_CALLER}.finish_write", (("= sent.is_void", "= False"),)),),
        kinds=("void write",),
    ),
    Bug(
        "witnesses: void set gets a new identity",
        92,
        "The same leader stores a value that others have read and deleted.",
        (
            Edit(
                "kvorum_client._calls.cache:CacheCalls.try_write",
                (("return run(", "return None if result.is_void else run("),),
            ),
        ),
        kinds=("void write",),
    ),
)

VOTE_BUGS: Final = (
    Bug(
        "learner's copy ends its own doubt",
        0,
        "A voter on a copy from its time as a learner elects a node that lacks acknowledged writes.",
        (_COPY_ENDS_DOUBT,),
        tests=("sim/test_restored_disks.py",),
        reason="random histories have no other fault while a copy catches up",
    ),
)
