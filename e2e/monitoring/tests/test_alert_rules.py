"""The alerts as Prometheus itself understands them."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
import yaml

FILES = Path(__file__).resolve().parents[3] / "helm/kvorum/files"

pytestmark = pytest.mark.needs("promtool")


def _promtool(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["promtool", *arguments], capture_output=True, text=True, check=False)


def test_alert_rules_are_valid() -> None:
    """Prometheus takes the file as it is."""
    found = _promtool("check", "rules", str(FILES / "alerts.yaml"))

    assert found.returncode == 0, found.stdout + found.stderr
    assert "SUCCESS" in found.stdout


def _concerns(rule: dict, case: str) -> bool:
    """Whether the case names the rule's alert, or has a series that the rule reads."""
    metrics = set(re.findall(r"series: \W?([\w:]+)", case))
    return rule["alert"] in case or not metrics.isdisjoint(re.findall(r"[\w:]+", rule["expr"]))


def test_alert_rules_fire_when_they_should_and_only_then(tmp_path: Path) -> None:
    """Every case of the rules' own test file holds. To save time, a case gets only the rules that it concerns."""
    groups = yaml.safe_load((FILES / "alerts.yaml").read_text(encoding="utf-8"))["groups"]
    head, *cases = re.split(r"(?m)^(?=  - )", (FILES / "tests/alerts_test.yaml").read_text(encoding="utf-8"))
    assert len(cases) > 20
    files = [tmp_path / f"case-{number}/tests/alerts_test.yaml" for number in range(len(cases))]
    for case, file in zip(cases, files, strict=True):
        own = [group | {"rules": [rule for rule in group["rules"] if _concerns(rule, case)]} for group in groups]
        file.parent.mkdir(parents=True)
        file.write_text(head + case, encoding="utf-8")
        (file.parents[1] / "alerts.yaml").write_text(json.dumps({"groups": own}), encoding="utf-8")

    found = _promtool("test", "rules", *map(str, files))

    assert found.returncode == 0, found.stdout + found.stderr
