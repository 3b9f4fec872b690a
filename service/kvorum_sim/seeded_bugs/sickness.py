"""Bugs in how a sick node steps aside and a busy node sheds load, which `kvorum_sim.sick_nodes` notices."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, Edit, edit

_JUDGE: Final = "consensus.sickness.judge:Judge"
_HISTORIES: Final = "sim/test_sick_histories.py"

BUGS: Final = (
    Bug(
        "sick leader stays",
        0,
        "A leader knows that it is slow, and never hands over.",
        (edit(f"{_JUDGE}._judge_symptoms", ("is_due = ails", "is_due = False")),),
        kinds=("sick leader",),
    ),
    Bug(
        "sick node aside without a healthy majority",
        0,
        "A slow node sends its clients away although the cluster needs it.",
        (edit(f"{_JUDGE}._steps_aside", ("better >= facts.quorum", "True")),),
        kinds=("last nodes",),
    ),
    Bug(
        "sick by fixed times",
        0,
        "A node does not compare its waits with those of its peers.",
        (edit("consensus.sickness.judge:_swifter", ("told.waits.get(reason, 0) < bound_s", "True")),),
        kinds=("slow everywhere",),
    ),
    Bug(
        "sick for good",
        0,
        "A node that has recovered never returns.",
        (edit(f"{_JUDGE}._judge_symptoms", ("now >= self._sick_until", "False")),),
        kinds=("sick follower",),
    ),
    Bug(
        "sick heir hands over at once",
        0,
        "When the load makes every leader slow, leadership goes round and round.",
        (edit(f"{_JUDGE}._note_symptom", ("self._patience_s(now, symptom)", "0")),),
        kinds=("slow when leading",),
    ),
    Bug(
        "sick node sends away a client with no other node",
        0,
        "A node that has stepped aside refuses a watch again and again, also through a port-forward.",
        (edit("thrift.adapter.aside:Aside.sends_away", ("self._watches.add(watch)", "pass")),),
        tests=("unit/thrift/test_thrift_aside.py",),
    ),
    Bug(
        "renewals wait behind a flood",
        0,
        "A node lets every write into the log, so renewals wait until all of them are applied.",
        (edit("thrift.admission:Admission.write", ("self._load < self.window.size", "True")),),
        kinds=("flood",),
    ),
    Bug(
        "new client rests at a silent node",
        0,
        "After its first dials have met a silent node behind a balancer, a new client waits seconds before the next.",
        (
            Edit(
                "kvorum_client._connections.pool:NodePool._open_another",
                (("not isinstance(problem, TimeoutError) or", "True or"),),
            ),
            Edit("kvorum_client._connections.dialling:Dial.has_reached", ((" and not self.is_open", ""),)),
        ),
        tests=(f"{_HISTORIES}::test_new_clients_and_a_waiter_pass_a_frozen_leader",),
    ),
    Bug(
        "waiter goes on dialling a frozen leader",
        0,
        "A dial notices late that the client has given it up, so a lock's hand-over takes longer than the failover.",
        (Edit("kvorum_client._connections.dialling:Dialler.leave", (("given_up.cancel()", "pass"),)),),
        tests=(f"{_HISTORIES}::test_new_clients_and_a_waiter_pass_a_frozen_leader",),
    ),
)
