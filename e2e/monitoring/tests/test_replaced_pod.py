"""A replaced pod has a new address. Until Prometheus marks the old series as stale, it has two of each for that pod."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from cluster.prometheus import substituted, variables_of

FILES = Path(__file__).resolve().parents[3] / "helm/kvorum/files"
ALERTS = (FILES / "alerts.yaml").read_text()
DASHBOARD = json.loads((FILES / "dashboard.json").read_text())
RULES = [rule for group in yaml.safe_load(ALERTS)["groups"] for rule in group["rules"]]
QUERIES = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", [])]
QUERIES += [annotation["expr"] for annotation in DASHBOARD["annotations"]["list"] if "expr" in annotation]
OWN_LABEL = r'\b(kvorum_\w+)\{[^}]*?\b((?!namespace|job)\w+="\w+")'
"""A metric, and a label of its own by which a query selects it."""

pytestmark = pytest.mark.needs("promtool")


def _series(name, job, pod, address, value, *own):
    labels = ",".join(['namespace="db"', f'job="{job}"', f'pod="{pod}"', f'instance="{address}"', *own])
    return {"series": f"{name}{{{labels}}}", "values": f"{value}x3"}


def _all_metrics(job, addresses, value):
    """Each metric that a rule or a query names, for one pod, with the same value at each address."""
    text = "\n".join([ALERTS, *QUERIES])
    selected = set(re.findall(OWN_LABEL, text))
    names = {"up", *re.findall(r"\b(?:kvorum|process)_\w+", text)} - {name for name, _ in selected}
    metrics = [*selected, *((name,) for name in names)]
    # What two processes have counted rightly adds up, so counters stay at 0.
    return [
        _series(name, job, "k-0", address, 0 if name.endswith(("_total", "_sum")) else value, *own)
        for name, *own in metrics
        for address in addresses
    ]


def _assert_results(tmp_path, series, expected):
    """``expected`` has the samples of each expression. Prometheus evaluates all alert rules too."""
    cases = [{"expr": query, "eval_time": "3m", "exp_samples": samples} for query, samples in expected.items()]
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": cases}]
    (tmp_path / "test.yaml").write_text(json.dumps({"rule_files": [str(FILES / "alerts.yaml")], "tests": tests}))

    found = subprocess.run(
        ["promtool", "test", "rules", "test.yaml"], cwd=tmp_path, capture_output=True, text=True, check=False
    )

    assert found.returncode == 0, found.stdout + found.stderr


@pytest.mark.parametrize("value", [0, 1])
def test_every_rule_is_evaluated_and_every_query_shows_the_pod_once(tmp_path, value):
    """A query gives as many series, and the same sum, as for a pod with one address."""
    series = _all_metrics("kept", ["old"], value) + _all_metrics("replaced", ["old", "new"], value)
    differences = []
    for query in QUERIES:
        kept, replaced = (substituted(query, variables_of("db", job, step_s=60)) for job in ("kept", "replaced"))
        differences += [f"abs({total}({replaced}) - {total}({kept})) > 0" for total in ("count", "sum")]

    _assert_results(tmp_path, series, {difference: [] for difference in differences})


@pytest.mark.parametrize(("alert", "value"), [("KvorumInsufficientMembers", 1), ("KvorumMembersDown", 2)])
def test_second_address_of_a_pod_stands_in_for_no_member(tmp_path, alert, value):
    """One pod of three answers. Three targets without the label `pod` still count as three."""
    figures = [("up", 1), ("kvorum_raft_quorum_size", 2), ("kvorum_raft_members", 3)]
    targets = [("replaced", "k-0", address) for address in "ab"] + [("unlabelled", "", address) for address in "abc"]
    series = [_series(name, *target, figure) for name, figure in figures for target in targets]
    (rule,) = (rule for rule in RULES if rule["alert"] == alert)

    _assert_results(tmp_path, series, {rule["expr"]: [{"labels": '{namespace="db", job="replaced"}', "value": value}]})
