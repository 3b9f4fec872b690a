"""The values for production under the manual's commands, and below a parent's global values. Needs `helm`."""

from __future__ import annotations

import re

import pytest

from cluster.release import CHART, ROOT
from cluster.rendering import needs_helm, notes, one_worker, refusal, render, template

pytestmark = [needs_helm, one_worker]

VALUES = (CHART / "values-production.yaml").read_text()


def names(made):
    return {(each["kind"], each["metadata"].get("namespace"), each["metadata"]["name"]) for each in made}


def test_values_make_the_administrator_and_own_nothing_of_the_program():
    """Helm's notes find nothing to warn of."""
    made, said = names(render(file=VALUES)), notes(file=VALUES)

    assert ("ServiceAccount", "data", "ops") in made
    assert {kind for kind, _, _ in made} > {"ServiceMonitor", "PrometheusRule", "Deployment"}
    assert {name for _, namespace, name in made if namespace != "data"} == {"kvorum-data-ca"}
    assert "serviceAccountName: web" in said
    assert "WARNING" not in said


def test_drill_shares_no_object_with_production_and_has_no_job_or_alert_for_backups():
    """Outside a restore, a proof without backups is still refused."""
    page = (ROOT / "docs/operations/restore.md").read_text()
    (values,) = re.findall(r"helm install .* --namespace drill .* --set (\S+)", page)
    drill = render(values, file=VALUES, flags=("--namespace", "drill"))

    assert names(drill).isdisjoint(names(render(file=VALUES)))
    assert "kvorum-prove" not in str(drill)
    assert "needs backups to prove" in refusal("backup.schedule=,backup.archive.enabled=false", file=VALUES)


@pytest.mark.parametrize("change", ["image.tag=next", "logging.level=debug", "tls.extraNames={db.example}"])
def test_second_apply_changes_no_job(change):
    """Kubernetes refuses that. The manual's command leaves the check of rollbacks out."""

    def jobs(*values):
        found = (each for each in render(*values, file=VALUES) if each["kind"] == "Job")
        return {job["metadata"]["name"]: job["spec"] for job in found if "rollback" not in job["metadata"]["name"]}

    before, after = jobs(), jobs(change)

    assert before != after
    assert all(before.get(name, spec) == spec and spec["ttlSecondsAfterFinished"] for name, spec in after.items())


def test_upgrade_has_the_job_that_the_manual_names():
    """Only an installation gives the name a hash."""
    assert ("Job", "data", "kvorum-pull-image-and-check") in names(render(flags=("--is-upgrade",)))


@pytest.mark.parametrize(
    ("value", "image"),
    [
        ("image.repository=team/kvorum", "mirror.example/team/kvorum"),
        ("image.registry=own.example", "own.example/kvorum"),
        ("image.repository=own.example/kvorum", "own.example/kvorum"),
        ("image.repository=localhost:5000/kvorum", "localhost:5000/kvorum"),
    ],
)
def test_global_registry_counts_unless_the_image_has_its_own(value, image):
    """In every container."""
    text = template("global.imageRegistry=mirror.example", "image.tag=v1", value)
    assert set(re.findall(r"(?m)^ +image: (\S+)$", text)) == {f"{image}:v1"}


def test_global_pull_secrets_are_added_once():
    """A parent chart may list names or objects."""
    made = render(file="global: {imagePullSecrets: [a, {name: b}]}\nimage: {pullSecrets: [{name: b}]}")
    pods = [each["spec"]["template"]["spec"] for each in made if each["kind"] in {"Job", "StatefulSet"}]

    assert pods
    assert all(pod["imagePullSecrets"] == [{"name": "b"}, {"name": "a"}] for pod in pods)
