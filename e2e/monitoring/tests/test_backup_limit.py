"""The chart value backup.maxAge, as it reaches Prometheus."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
import yaml

CHART = Path(__file__).resolve().parents[3] / "helm/kvorum"
LIMIT = "kvorum:backup_max_age:seconds"
SCHEDULE = "backup.schedule=@daily"

pytestmark = pytest.mark.needs("helm", "promtool")


@pytest.mark.parametrize(
    ("values", "seconds"),
    [
        (SCHEDULE, 26 * 3600),
        (f"{SCHEDULE},backup.maxAge=090m", 90 * 60),
        (f"{SCHEDULE},backup.maxAge=30d", 30 * 86400),
        ("backup.maxAge=1h", None),
    ],
)
def test_a_release_with_a_schedule_records_the_limit_of_its_own_cluster(tmp_path, values, seconds):
    """Other releases, in the same namespace or of the same name, get no limit from it."""
    command = ["helm", "template", "kvorum", CHART, "--namespace", "db", "--show-only", "templates/monitoring.yaml"]
    rendered = subprocess.check_output([*command, "--set", f"metrics.prometheusRule.enabled=true,{values}"])
    (tmp_path / "rules.yaml").write_text(json.dumps(yaml.safe_load(rendered)["spec"]))
    series = [
        {"series": f'kvorum_build_info{{namespace="{namespace}", job="{job}", pod="{job}-0"}}', "values": "1x2"}
        for namespace, job in (("db", "kvorum"), ("db", "kvorum-2"), ("other", "kvorum"))
    ]
    samples = [{"labels": f'{LIMIT}{{namespace="db", job="kvorum"}}', "value": seconds}] if seconds else []
    case = {"expr": LIMIT, "eval_time": "1m", "exp_samples": samples}
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [case]}]
    (tmp_path / "test.yaml").write_text(json.dumps({"rule_files": ["rules.yaml"], "tests": tests}))

    assert subprocess.run(["promtool", "test", "rules", "test.yaml"], cwd=tmp_path, check=False).returncode == 0
