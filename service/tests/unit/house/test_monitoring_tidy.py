"""Alerts, runbooks and pages belong together: none without the others."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from kvorum.core.status import Sickness

ROOT = Path(__file__).resolve().parents[4]
FILES = ROOT / "helm/kvorum/files"
RUNBOOKS = (ROOT / "docs/operations/runbooks.md").read_text(encoding="utf-8")
ALERTS = (FILES / "alerts.yaml").read_text(encoding="utf-8")
TESTS = (FILES / "tests/alerts_test.yaml").read_text(encoding="utf-8")
SECTIONS = dict(section.split("\n", 1) for section in RUNBOOKS.split("\n## ")[1:])


def _rules() -> list[str]:
    """The text of each alert."""
    return re.split(r"\n\s+- alert: ", ALERTS)[1:]


def _names() -> list[str]:
    return [rule.split("\n", 1)[0] for rule in _rules()]


def _documented() -> set[str]:
    page = (ROOT / "docs/operations/metrics.md").read_text(encoding="utf-8")
    return set(re.findall(r"^\| `(kvorum_\w+)` \|", page, re.MULTILINE))


def _unknown_metrics(text: str) -> set[str]:
    """Names of kvorum's metrics that no page explains; a histogram's series belong to it."""
    used = set(re.findall(r"\bkvorum_[a-z]\w+", text)) - {"kvorum_client"}
    known = _documented()
    return {name for name in used if name not in known and re.sub(r"_(bucket|sum|count)$", "", name) not in known}


def test_every_alert_is_complete() -> None:
    """Each alert has a severity, a summary, a description, and the path of the runbook that carries its name."""
    assert len(_names()) > 20
    for name, rule in zip(_names(), _rules(), strict=True):
        assert re.search(r"severity: (warning|critical)\n", rule), name
        assert "summary: " in rule, name
        assert "description: " in rule, name
        assert f"runbook_url: docs/operations/runbooks.md#{name.lower()}\n" in rule + "\n", name


def test_every_alert_has_a_runbook_and_every_runbook_an_alert() -> None:
    """Each section names the severity of its alert, and has steps to take."""
    assert set(_names()) == set(SECTIONS)
    for name, rule in zip(_names(), _rules(), strict=True):
        severity = re.findall(r"severity: (\w+)", rule)[0]
        assert f"**{severity}" in SECTIONS[name].lower(), name
        assert "\n1. " in SECTIONS[name], name


def test_every_sickness_has_its_step_in_the_runbook() -> None:
    """The alert's label is all that the operator has to find it."""
    assert tuple(re.findall(r"^\d\. `(\w+)`: ", SECTIONS["KvorumNodeSick"], re.MULTILINE)) == Sickness.ALL


def test_every_alert_is_tested_firing_and_silent() -> None:
    """Per severity there is a case in which the alert fires, and one in which it does not, although time has passed."""
    for name, rule in zip(_names(), _rules(), strict=True):
        cases = TESTS.split(f"alertname: {name}\n")[1:]
        severity = re.findall(r"severity: (\w+)", rule)[0]
        firing = [case for case in cases if f"exp_labels: {{severity: {severity}," in case.split("- eval_time")[0]]
        silent = [case for case in cases if case.lstrip().startswith("exp_alerts: []")]
        assert firing, (name, severity)
        assert silent, (name, severity)


def test_alerts_and_runbooks_ask_for_metrics_that_exist() -> None:
    """Whatever an alert, a test of one or a runbook names stands on the page of metrics."""
    assert _unknown_metrics(ALERTS) == set()
    assert _unknown_metrics(TESTS) == set()
    assert _unknown_metrics(RUNBOOKS) == set()


def _panels() -> list[dict[str, Any]]:
    """Panels of the dashboard that show something."""
    dashboard = json.loads((FILES / "dashboard.json").read_text(encoding="utf-8"))
    return [panel for panel in dashboard["panels"] if panel["type"] != "row"]


def test_dashboard_asks_for_metrics_that_exist() -> None:
    """Every query of every panel, variable and annotation names metrics of the page on metrics."""
    assert _unknown_metrics((FILES / "dashboard.json").read_text(encoding="utf-8")) == set()


def test_dashboard_answers_the_first_questions_on_its_first_screen() -> None:
    """Who leads, whether commits flow, whether every pod keeps up, and how many failures the cluster survives."""
    first = {panel["title"] for panel in _panels() if panel["gridPos"]["y"] + panel["gridPos"]["h"] <= 18}

    assert first >= {"Leader", "Commits", "Pods", "Failures the cluster survives"}
    assert first >= {"Term per pod", "Commit index per pod", "Applied index per pod"}


def test_dashboard_describes_every_panel() -> None:
    """Grafana shows the description beside the title."""
    assert [panel["title"] for panel in _panels() if not panel.get("description", "").strip()] == []


def test_dashboard_panels_are_in_order() -> None:
    """No two panels have one number, one title or one query, overlap, or leave the grid; every query is of one job."""
    panels = _panels()
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    cells = [
        (panel["gridPos"]["x"] + x, panel["gridPos"]["y"] + y)
        for panel in panels
        for x in range(panel["gridPos"]["w"])
        for y in range(panel["gridPos"]["h"])
    ]

    assert len({panel["id"] for panel in panels}) == len(panels)
    assert len({panel["title"] for panel in panels}) == len(panels)
    assert [title for title, expressions in _repeated(panels).items() if len(expressions) > 1] == []
    assert len(cells) == len(set(cells))
    assert max(x for x, _ in cells) < 24
    assert [query for query in queries if 'namespace="$namespace", job="$job"' not in query] == []


def _repeated(panels: list[dict[str, Any]]) -> dict[str, list[str]]:
    """Titles of panels by the whole of what they ask."""
    asked: dict[str, list[str]] = {}
    for panel in panels:
        asked.setdefault(" & ".join(target["expr"] for target in panel["targets"]), []).append(panel["title"])
    return asked
