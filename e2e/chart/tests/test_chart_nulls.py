"""Any value of the chart may be null."""

from __future__ import annotations

import json
import re
import shutil
import tomllib

import pytest
import yaml

from cluster.release import CHART
from cluster.rendering import needs_helm, notes, objects, one_worker, render, template

pytestmark = [needs_helm, one_worker]

DEFAULTS = yaml.safe_load((CHART / "values.yaml").read_text())


def nulls(values, depth):
    """Null for every value at this depth, and for every plain value above it."""
    if depth == 0 or not isinstance(values, dict):
        return None
    return {key: nulls(value, depth - 1) for key, value in values.items()}


@pytest.mark.parametrize("depth", [1, 2, 3])
def test_chart_renders_with_null_everywhere(depth):
    """No null reaches a name, a port, the grace period or the nodes' settings."""
    file = json.dumps(nulls(DEFAULTS, depth))
    (pod,) = (each["spec"]["template"] for each in render(file=file) if each["kind"] == "StatefulSet")

    assert re.findall(r"<nil>|port: 0", template(file=file)) == []
    assert pod["spec"]["terminationGracePeriodSeconds"] == 120
    assert tomllib.loads(pod["metadata"]["annotations"]["kvorum.io/config"])["discovery"]["auto_leave"] is True


def test_null_removes_what_the_chart_can_do_without():
    """The defaults do not come back here."""
    found = objects("resources=null,probes.liveness=null,podSecurityContext.runAsUser=null,podDisruptionBudget=null")
    pod = found["StatefulSet", "kvorum"]["spec"]["template"]["spec"]

    assert {"resources", "livenessProbe", "readinessProbe"} & set(pod["containers"][0]) == {"readinessProbe"}
    assert {"runAsUser", "fsGroup"} & set(pod["securityContext"]) == {"fsGroup"}
    assert ("PodDisruptionBudget", "kvorum") not in found


def test_null_takes_back_a_key_of_an_earlier_file():
    """Helm hands such a null to the templates, because values.yaml lacks the key."""
    file = "{config: {wal: {retain_entries: 5}, http: {admin: all}}, podLabels: {a: b}, resources: {limits: {cpu: 1}}}"
    taken_back = "config.wal=null,config.http.admin=null,podLabels.a=null,resources.limits.cpu=null"

    assert render(taken_back, file=file) == render()


@pytest.mark.parametrize("preset", ["soft", "hard"])
def test_null_removes_the_preset_of_anti_affinity(preset):
    """With the preset hard, pods on a single machine would stay Pending."""
    assert "podAntiAffinity" not in template(f"affinityPreset={preset}", file="affinity: {podAntiAffinity: null}")


def test_notes_name_the_protections_that_an_empty_heading_removes():
    """A value that is switched off on purpose is not among them."""
    said = notes("checkConfig=false", file="probes:\npodDisruptionBudget:\n")

    assert "protections: probes.startup, probes.readiness, probes.liveness, podDisruptionBudget.enabled.\n" in said
    assert "null has removed" not in notes()


def test_parent_chart_may_set_null(tmp_path):
    """Helm merges the values of a dependency by other rules."""
    shutil.copytree(CHART, tmp_path / "charts" / "kvorum")
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    values = nulls(DEFAULTS, 1)

    unhashed = ("--is-upgrade",)  # the hash in a hook's name covers its messages
    below = render(chart=tmp_path, file=json.dumps({"kvorum": values}), flags=unhashed)
    alone = render(file=json.dumps(values), flags=unhashed)

    assert [each["metadata"] for each in below] == [each["metadata"] for each in alone]
