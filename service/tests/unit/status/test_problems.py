"""The diagnosis: which pages give which problems."""

import re
from pathlib import Path

import pytest

from kvorum.core.status import Sickness
from kvorum.status.page import figures_of, state_of
from tests.unit.status.pages import ARCHIVE, CASES, CHECKS, DOWN, NOW_MS, POD, alerts, found, page, seats, spread, store

ROOT = Path(__file__).resolve().parents[4]

NEED_A_TIME_SERIES = {
    "a rate or a quantile": "FailedProposals Overloaded RpcSlow ConflictRateHigh HighFsync SlowApply PeerSlow "
    "EventLoopStalled",
    "a count of events": "HighLeaderChanges Flapping SnapshotFailing",
    "the series of the queues": "QueueWithoutWorkers QueueJobsOld QueueDeadLetters ScheduleLate QueueMetricsOmitted",
    "a series of the chart or of Kubernetes": "BackupTooOld ProofFailed ProofOverdue",
}


@pytest.mark.parametrize("wanted", CASES)
def test_pages_give_their_problems_and_no_others(wanted):
    """The critical ones come first, and each has a way out."""
    assert alerts(*CASES[wanted]) == wanted.split()
    assert all(problem.way_out for problem in found(*CASES[wanted]))


def test_failed_requests_of_a_recovered_cluster_point_to_no_other_problem():
    """They are the only problem that is left."""
    (problem,) = found(*CASES["RpcErrors"])
    assert problem.way_out.startswith("this ends half a minute after an outage")


def test_each_alert_has_a_problem_or_needs_a_time_series():
    """Never both. The console links each problem to the runbook of its alert."""
    rules = re.findall(r"- alert: Kvorum(\w+)", (ROOT / "helm/kvorum/files/alerts.yaml").read_text())
    runbooks = re.findall(r"^## Kvorum(\w+)$", (ROOT / "docs/operations/runbooks.md").read_text(), re.MULTILINE)
    with_problem = {alert for pages in CASES.values() for alert in alerts(*pages)}

    assert sorted([*with_problem, *" ".join(NEED_A_TIME_SERIES.values()).split()]) == sorted(set(rules))
    assert with_problem <= set(runbooks)


@pytest.mark.parametrize(
    "pages",
    [
        [page(), page(1), page(2), page(1)],
        [page(1)],
        [page(space=store(40, volume_bytes=100, volume_free_bytes=15), limits_used={"leases": 0.8})],
        [page(), page(1, store_full="disk", space=store(99))],
        [page(members=seats({}, {"sickness": "disk"})), page(1)],
        [page(archive=ARCHIVE | {"time_ms": 0, "behind_ms": NOW_MS})],
        [page(rebuild={"phase": "done", "last_done_ms": 1})],
        [page(), page(1, commit_index=8999, backup_failure={"text": "an old one"})],
        [page(kubernetes=spread("zone", east=[0, 1, 2]))],
        [page(members=seats()[:1], kubernetes=spread("machine", a=[0]))],
    ],
)
def test_what_is_no_problem(pages):
    """Such as a follower's full store, a peer's old news, an archiver that was switched off, or a single zone."""
    assert found(*pages) == []


def test_all_voters_on_one_machine_are_a_problem():
    """That holds although the page calls no place critical."""
    (problem,) = found(page(kubernetes=spread("machine", a=[0, 1, 2])))

    assert problem.text == "all voters share the machine a. If that machine fails, the cluster loses its quorum"


def test_blocked_scale_down_is_named_instead_of_the_network():
    """The remaining pod is damaged, and has not noticed yet that no quorum can run."""
    pod = POD | {"state": "following", "reason": "the leader does it", "surplus_members": [1, 2]}
    lone = page(members=seats({"sickness": "network"}, DOWN, DOWN), kubernetes=pod, damage={"fault": "checksum"})
    first = found(lone)[0]

    assert alerts(lone) == ["ScaleBlocked", "InsufficientMembers", "NodeDamaged"]
    assert (first.level, "it has stopped kv-1, kv-2" in first.text) == ("critical", True)
    assert "`kubectl -n data scale statefulset kv --replicas=3`" in first.way_out
    assert "NodeSick" in alerts(lone | {"kubernetes": POD})


def test_more_replicas_are_not_advised_for_low_ordinals():
    """Those were lost to `ordinals.start`."""
    (problem,) = found(page(kubernetes=POD | {"state": "blocked", "reason": "why", "surplus_members": [0, 1]}))

    assert problem.way_out == "undo the change of the StatefulSet"


def test_stopping_pod_names_the_pod_that_it_waits_for():
    """The advice does without a namespace if the page names none."""
    pod = {"pod": "kv-2", "missing_pods": ["kv-1"], "stop_deadline": "14:05"}
    _, down, stopping = found(page(members=seats({}, DOWN)), page(2, stopping=True, kubernetes=pod))

    assert "`kubectl describe pod kv-1`" in down.way_out
    assert stopping.way_out == "bring kv-1 back before 14:05: then node 2 stops anyway"


def test_unready_pod_is_said_to_block_drains():
    """It votes, so a machine may fail all the same."""
    unready, _ = found(page(kubernetes=POD), page(1, checks=CHECKS | {"undamaged": False}, damage={"fault": "read"}))

    assert (unready.text.startswith("pod kv-1 is not Ready"), "disruption budget" in unready.way_out) == (True, True)


def test_advice_for_a_node_of_another_cluster_names_that_node():
    """Both clusters have a node 0."""
    alone = [seats({"client_endpoint": "other:1"})[0]]
    (problem,) = found(page(cluster_id="a"), page(cluster_id="b", term=1, members=alone, damage={"fault": "read"}))

    assert "member rebuild 0 --endpoints other:1`" in problem.way_out


def test_releases_are_listed_from_old_to_new():
    """By their numbers, and not as text."""
    assert found(*CASES["VersionSkew"])[0].text == "the nodes run different releases: 0.9.0, 0.10.0"


def test_every_sickness_has_words_and_an_unknown_one_is_named():
    """A node of a later release may report another."""
    texts = {word: found(page(sickness=word))[0].text for word in (*Sickness.ALL, "memory")}

    assert [word for word, text in texts.items() if "later release" in text] == ["memory"]
    assert "(memory)" in texts["memory"]


def test_doubt_is_told_once_and_shows_no_name_that_a_report_has_cut():
    """The archiver's words win over the mark of a save."""
    archive = ARCHIVE | {"doubtful": "holds two logs. Name kvorum-20"}
    (problem,) = found(page(last_backup={"time_ms": NOW_MS, "doubtful": True}, archive=archive))

    assert problem.text == "a restore must name a backup: the prefix holds two logs"


@pytest.mark.parametrize(
    ("fault", "more", "saves"),
    [("checksum", {}, False), ("read", {}, False), ("outvoted", {}, True), ("read", {"differing_groups": [[0]]}, True)],
)
def test_copy_that_differs_is_saved_before_its_rebuild(fault, more, saves):
    """Also if a failed read hides the difference."""
    *_, problem = (each for each in found(page(damage={"fault": fault}, scan=more)) if each.node_id == 0)

    assert ("snapshot save" in problem.way_out, "member rebuild 0" in problem.way_out) == (saves, True)


@pytest.mark.parametrize("reason", ["", "cluster.rebuild_damaged is false"])
def test_rebuild_by_default_is_promised_only_while_no_reason_speaks_against_it(reason):
    """The command is advised either way."""
    (problem,) = found(page(damage={"fault": "checksum"}, rebuild={"phase": "none", "reason": reason}))

    assert problem.text.endswith(reason)
    assert ("by default" in problem.way_out, "member rebuild 0" in problem.way_out) == (not reason, True)


def test_node_that_is_down_may_not_start():
    """Damage can keep it from starting."""
    (problem,) = (each for each in found(page(members=seats({}, {}, DOWN))) if each.node_id == 2)

    assert problem.way_out == "start it again. If it does not start, its log says why"


def test_no_rebuild_is_advised_while_one_runs_or_none_can_help():
    """All three nodes have wrong checksums in the second case."""
    running = found(page(damage={"fault": "checksum"}, rebuild={"phase": "copying"}))
    hopeless = found(*(page(n, damage={"fault": "checksum"}) for n in range(3)))

    assert [problem.way_out[:21] for problem in running + hopeless] == ["wait, because the nod"] + 3 * [
        "all nodes are damaged"
    ]


def test_overview_gets_no_name_of_a_file_or_machine():
    """It still has all that is needed to find the problems."""
    whole = page(
        damage={"fault": "read", "cause": "secret", "advice": "secret"},
        rebuild={"phase": "failed", "reason": "secret"},
        restored_from={"name": "secret"},
        kubernetes=spread("zone", secret=[0, 1, 2]) | {"complaints": ["secret"]},
        certificate_unusable=True,
        space=store(81),
    )
    told = state_of(whole) | figures_of(whole)

    assert "secret" not in str(told)
    assert "space" not in state_of(whole)
    assert alerts(page() | told) == alerts(whole) == ["NodeDamaged", "QuotaLow", "CertificateUnusable"]
