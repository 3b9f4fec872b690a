"""The chart with the values of the previous release, beside a running cluster, and in the hands of other tools."""

from __future__ import annotations

import base64
import gzip
import importlib.util
import itertools
import json
import re
import shutil
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
import yaml

from cluster.commands import CommandError, run
from cluster.earlier import unpack
from cluster.release import CHART, ROOT
from cluster.rendering import needs_helm, notes, one_worker, plain_name, render
from kvorum.core.cluster_version import NEWEST
from tests.support import markdown

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [needs_helm, one_worker]

JOBS = "backup.schedule=17 * * * *"


def of(kind: str, objects: list[dict]) -> list[dict]:
    return [each for each in objects if each["kind"] == kind]


def pods(objects: list[dict]) -> dict[str, dict]:
    """Every pod or template of one, by component."""
    specs = [each["spec"] for kind in ("StatefulSet", "Job") for each in of(kind, objects)]
    specs += [each["spec"]["jobTemplate"]["spec"] for each in of("CronJob", objects)]
    found = [spec["template"] for spec in specs] + of("Pod", objects)
    return {pod["metadata"]["labels"]["app.kubernetes.io/component"]: pod for pod in found}


# --- --reuse-values --------------------------------------------------------------------------------------------------


def reusing(folder: Path) -> Path:
    """Today's chart with the values.yaml of the previous one, which is what --reuse-values renders."""
    chart = shutil.copytree(CHART, folder / "kvorum")
    shutil.copy(unpack(folder, "helm") / "helm" / "kvorum" / "values.yaml", chart)
    return chart


def test_chart_with_reused_values_renders_as_with_its_own(tmp_path):
    """Also where only a part of a new section is given, and where false or null stand against a default."""
    values = (JOBS, "http.admin=local", "closed=false", "backup.keep=0", "podSecurityContext.runAsUser=null")
    values += ("backup.archive.enabled=true", "backup.prove.schedule=@daily", "backup.to=s3://safe/kvorum/")
    values += ("backup.credentialsSecret=keys",)

    assert render(*values, chart=reusing(tmp_path)) == render(*values)


def test_chart_has_a_default_for_every_value_that_was_added(tmp_path):
    """A value that is neither in the previous chart nor in fallback-values.yaml is missing under --reuse-values."""

    def paths(values: dict, above: str = "") -> set[str]:
        inner = [paths(value, f"{above}{key}.") for key, value in values.items() if isinstance(value, dict)]
        return {above + key for key in values}.union(*inner)

    files = (CHART / "values.yaml", CHART / "fallback-values.yaml", reusing(tmp_path) / "values.yaml")
    today, added, previous = (paths(yaml.safe_load(file.read_text())) for file in files)

    assert today - previous - added == set(), "run make chart-docs"


# --- beside a running cluster ----------------------------------------------------------------------------------------


class Running:
    """A StatefulSet and its pods. Each letter of ``states`` is a pod: Ready, Down, Missing, Terminating, Outdated."""

    def __init__(self, states: str = "RRR", *, step: str = "require", template: str = "earlier") -> None:
        tls = 'peers = "accept"' if step == "none" else f'cert_file = "tls.crt"\npeers = "{step}"'
        config = f"[tls]\n{tls}\n"
        annotations = {"kvorum.io/pod-template": template, "kvorum.io/replica-count": "3"}
        self.statefulset = {
            "metadata": {"name": "kvorum", "generation": 7, "resourceVersion": "1", "annotations": annotations},
            "spec": {
                "replicas": len(states),
                "template": {"metadata": {"annotations": {"kvorum.io/config": config}}},
                "volumeClaimTemplates": [{"spec": {"resources": {"requests": {"storage": "8Gi"}}}}],
            },
            "status": {"updateRevision": "new"},
        }
        self.objects = {"kvorum": self.statefulset}
        self.writes = []
        self.status_port = None
        self.later = lambda: None
        for ordinal, state in enumerate(states):
            metadata = {"labels": {"controller-revision-hash": "old" if state == "O" else "new"}}
            metadata |= {"deletionTimestamp": "now"} if state == "T" else {}
            status = {"conditions": [{"type": "Ready", "status": str(state != "D")}]}
            self.objects[f"kvorum-{ordinal}"] = {} if state == "M" else {"metadata": metadata, "status": status}

    def chart(self, folder: Path) -> Path:
        """A copy of the chart in which lookup finds these objects; e2e/tests/test_upgrade.py has the real one."""
        chart = shutil.copytree(CHART, folder / "kvorum")
        found = f"index (fromJson `{json.dumps(self.objects)}`)"
        lookup = r'lookup "\S+" "(StatefulSet|Pod|PersistentVolumeClaim|ConfigMap|Secret)" \S+'
        for file in (chart / "templates").glob("*.*"):
            file.write_text(re.sub(lookup, lambda _: found, file.read_text()))
        return chart

    def refusal_of_helm(self, folder: Path, *values: str) -> str | None:
        try:
            render(*values, chart=self.chart(folder))
        except CommandError as error:
            return re.search(r"execution error at \S+ (.*)\n\nUse --debug", str(error), re.DOTALL)[1]
        return None

    def refusal_of_hook(self, *values: str, job: str = "preflight") -> str | None:
        (container,) = pods(render(*values))[job]["spec"]["containers"]
        assert container["command"][-1] == (CHART / "preflight.py").read_text()
        spec = importlib.util.spec_from_file_location("preflight", CHART / "preflight.py")
        hook = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(hook)
        hook.get = lambda path: self.objects.get(path.rpartition("/")[2]) or None
        hook.call = lambda method, path, body=None, _kind=None: self.writes.append((method, path.split("/")[-1], body))
        hook.time = SimpleNamespace(monotonic=itertools.count().__next__, sleep=lambda _: self.later())
        hook.HTTP_PORT = self.status_port
        hook.settings_refusal = lambda _: None  # it starts a process; see test_chart_config.py
        if not self.status_port:
            hook.version_refusal = lambda _: None
        return hook.main(json.loads(container["args"][0]) | {"headless": "127.0.0.1"})


@pytest.mark.parametrize(
    ("version", "pinned", "values", "said"),
    [
        ("0.13.0", False, [], "no way back"),
        ("0.13.0", False, [f"config.cluster.version_max={NEWEST - 1}"], "can still return"),
        ("0.13.0", False, ["extraEnv[0].name=KVORUM_CLUSTER__VERSION_MAX,extraEnv[0].value=10"], "can still return"),
        ("0.13.0", False, ["image.tag=0.13.0"], None),
        ("0.14.0", True, [], "no way back"),
        ("0.14.0", True, [f"config.cluster.version_max={NEWEST}"], "no way back"),
        ("0.14.0", False, [], None),
        ("0.15.0", False, [], None),
    ],
)
def test_notes_warn_only_if_the_cluster_version_will_rise(version, pinned, values, said, tmp_path):
    """The label of the StatefulSet names the release that runs."""
    running = Running()
    running.statefulset["metadata"]["labels"] = {"app.kubernetes.io/version": version}
    annotations = running.statefulset["spec"]["template"]["metadata"]["annotations"]
    annotations["kvorum.io/config"] += f"[cluster]\nversion_max = {NEWEST - 1}\n" * pinned

    printed = notes(*values, chart=running.chart(tmp_path))

    assert re.findall("no way back|can still return", printed) == ([said] if said else [])


@pytest.mark.parametrize("claim", ["data-kvorum-1", "data-other-0"])
def test_notes_warn_of_a_moment_that_old_volumes_make_void(claim, tmp_path):
    """An uninstall keeps them, and the next install would succeed and restore nothing."""
    running = Running()
    running.objects[claim] = {"metadata": {"name": claim}}
    values = ("restore.from=s3://safe/kvorum/", "restore.credentialsSecret=keys", "restore.at=2030-01-31T14:05:00Z")

    printed = notes(*values, chart=running.chart(tmp_path))

    assert ("restore.at is IGNORED" in printed) is ("kvorum" in claim)
    assert "-c check-config" in printed


@pytest.mark.extended(after=6)
@pytest.mark.parametrize(
    ("states", "value", "said"),
    [
        ("R", "", None),
        ("RR", "", None),
        ("RRR", "", None),
        ("DRR", "", "Not Ready: kvorum-0."),
        ("RMR", "", "Not Ready: kvorum-1."),
        ("TRRR", "", "upgrade.force=7"),
        ("RRD", "", None),  # a stuck rollout: the pod that is down goes first
        ("DDR", "", None),  # no quorum to lose
        ("DRRRR", "", None),
        ("DRDRR", "", "Not Ready: kvorum-0 kvorum-2."),
        ("DRR", "upgrade.force=7", None),
        ("DRR", "upgrade.force=6", "upgrade.force=7"),
        ("DRR", "upgrade.force=true", None),
        ("DRR", "updateStrategy.partition=2", "Not Ready"),
        ("DRR", "updateStrategy.partition=3", None),
        ("RRRRR", "storage.size=0.5Ti", "--set replicaCount=5"),
        ("RRR", "storage.size=8G", "Set storage.size=8Gi"),
        ("RRR", "storage.size=8192Mi", None),
        ("RRR", "tls.peers=use", None),
        ("RRR", "tls.peers=accept", "one step at a time"),
    ],
)
def test_chart_and_hook_refuse_the_same_upgrades(states, value, said, tmp_path):
    """With the same words: one that costs the quorum, changes the volumes' size, or skips a step of TLS."""
    running = Running(states)

    refusal = running.refusal_of_helm(tmp_path, value)

    assert said in refusal if said else refusal is None
    assert running.refusal_of_hook(value) == refusal


@pytest.mark.parametrize(("states", "refused"), [("DRR", False), ("DOR", True)])
def test_chart_upgrade_that_keeps_the_pod_template_passes(states, refused, tmp_path):
    """Unless it lets a rollout go on, as after a canary."""
    (same,) = of("StatefulSet", render())
    running = Running(states, template=same["metadata"]["annotations"]["kvorum.io/pod-template"])

    assert bool(running.refusal_of_helm(tmp_path, JOBS)) is refused
    assert bool(running.refusal_of_hook(JOBS)) is refused


@pytest.mark.parametrize(("step", "value"), [("none", "tls.mode=none"), ("accept", "tls.peers=accept")])
def test_chart_keeps_the_running_tls_step(step, value, tmp_path):
    """The hook alone can't keep it, and names the value."""
    running = Running(step=step)

    kept, asked = render(chart=running.chart(tmp_path)), render(value)
    assert of("StatefulSet", kept) + of("ConfigMap", kept) == of("StatefulSet", asked) + of("ConfigMap", asked)
    assert pods(kept).keys() == pods(asked).keys()
    assert value in running.refusal_of_hook()


@pytest.mark.parametrize(("step", "is_in_use"), [("none", "false"), ("accept", "true")])
def test_hook_makes_a_ca_only_for_pods_without_tls(step, is_in_use, tmp_path):
    """Beside pods with certificates, a missing CA is a lost one."""
    objects = render("tls.peers=accept", chart=Running(step=step).chart(tmp_path))
    (job,) = (each["spec"] for each in of("Job", objects) if plain_name(each) == "kvorum-certificates-now")
    pod = job["template"]["spec"]

    assert {"name": "CA_IN_USE", "value": is_in_use} in pod["containers"][0]["env"]
    assert (pod["restartPolicy"], job["podFailurePolicy"]["rules"][0]["onExitCodes"]["values"]) == ("Never", [2])


@pytest.mark.parametrize("value", ["tls.required=true", "tls.mode=cert-manager", "tls.peers=use"])
def test_chart_does_not_stay_without_tls_if_a_value_asks_for_it(value, tmp_path):
    """It refuses, and names the steps."""
    assert "one step at a time" in Running(step="none").refusal_of_helm(tmp_path, value)


# --- the number of pods ----------------------------------------------------------------------------------------------


def scaled(states: str, record: str, history: str = "Apply") -> Running:
    """``history`` is Helm's operation, Apply in Helm 4 and Update in Helm 3, and who has scaled since."""
    running = Running(states)
    operation, *others = history.split()
    owners = [("helm", operation, "f:serviceName"), *((other, "Update", "f:replicas") for other in others)]
    running.statefulset["metadata"]["annotations"]["kvorum.io/replica-count"] = record
    running.statefulset["metadata"]["managedFields"] = [
        {"manager": name, "operation": how, "fieldsV1": {"f:spec": {field: {}}}} for name, how, field in owners
    ]
    return running


def test_chart_has_three_pods_by_default():
    """Templates in the values see that count too."""
    objects = render(file='extraObjects: [{kind: Count, count: "is {{ .Values.replicaCount }}"}]')

    assert of("StatefulSet", objects)[0]["spec"]["replicas"] == 3
    assert of("Count", objects)[0]["count"] == "is 3"


@pytest.mark.extended(after=5)
@pytest.mark.parametrize(
    ("before", "history", "value", "after"),
    [
        ((3, "3"), "Apply", "replicaCount=5", (5, "5")),
        ((5, "5"), "Apply", "replicaCount=3", (3, "3")),
        ((3, "3"), "Apply", "replicaCount=0", (0, "0")),
        ((5, "5"), "Apply", "", (5, "5")),
        ((5, "5"), "Apply", "scaling.mode=values", (5, "5")),
        ((5, "3"), "Apply kubectl", "replicaCount=3", (5, "3")),
        ((5, "3"), "Apply kubectl", "replicaCount=5", (5, "5")),
        ((5, "3"), "Apply kubectl", "replicaCount=3,scaling.mode=values", (3, "3")),
        ((5, "3"), "Update kubectl", "replicaCount=7", (7, "7")),
        ((3, ""), "Apply", "replicaCount=5", (5, "5")),  # no record, as after the volumes have grown
        ((5, ""), "Apply", "replicaCount=3", (5, "3")),
        ((0, ""), "Apply", "replicaCount=3", (0, "3")),
        ((1, ""), "Update kubectl", "replicaCount=3", (1, "3")),
        ((5, ""), "Update kubectl", "", (5, "")),
        ((5, ""), "Update kubectl", "replicaCount=3,scaling.mode=values", (3, "3")),
    ],
)
def test_chart_scales_only_for_a_changed_count(before, history, value, after, tmp_path):
    """``before`` and ``after`` are the number of pods and the recorded count."""
    running = scaled("R" * before[0], before[1], history)

    (found,) = of("StatefulSet", render(value, chart=running.chart(tmp_path)))

    assert (found["spec"]["replicas"], found["metadata"]["annotations"]["kvorum.io/replica-count"]) == after


@pytest.mark.parametrize(
    ("states", "history", "value", "said"),
    [
        ("RRRRR", "Apply kubectl", "", "To keep the 5 pods, repeat the upgrade with --set replicaCount=5."),
        ("RRRRR", "Apply", "scaling.autoLeave=false", "To keep the 5 pods"),
        ("RRRRR", "Apply kubectl", "", "kubectl -n data scale statefulset kvorum --replicas=3"),
        ("RRRRR", "Apply", "scaling.useApi=false", "would stay members"),
        ("DRRRR", "Apply", "", "Not Ready: kvorum-0."),  # five pods could spare a second one for the rollout
    ],
)
def test_chart_refuses_a_count_that_would_conflict_or_cost_the_quorum(states, history, value, said, tmp_path):
    """Helm fails while it renders, and so has changed nothing."""
    assert said in scaled(states, "5", history).refusal_of_helm(tmp_path, "replicaCount=3", value)


def test_notes_warn_when_pods_come_back_from_zero(tmp_path):
    """One pod of three former members has no quorum."""
    assert "the cluster had no pods" in notes("replicaCount=1", chart=scaled("", "0").chart(tmp_path))


@pytest.mark.parametrize(("record", "said"), [("3", "set replicaCount=7 in your values"), ("7", "7 pods down to 3")])
def test_notes_say_how_to_keep_the_pods_and_advise_no_shrink(record, said, tmp_path):
    """Neither in the note on replicaCount, nor in the example of scaling."""
    printed = notes("replicaCount=3", chart=scaled("R" * 7, record).chart(tmp_path))

    assert said in printed
    assert re.findall(r"--replicas=(\d+)", printed) == ["9" if record == "3" else "5"]


def test_chart_lets_flux_scale_after_kubectl(tmp_path):
    """Flux forces conflicts."""
    running = scaled("RRRRR", "3", "Apply kubectl")
    running.statefulset["metadata"]["managedFields"][0]["manager"] = "helm-controller"

    assert of("StatefulSet", render("replicaCount=7", chart=running.chart(tmp_path)))[0]["spec"]["replicas"] == 7


@pytest.mark.parametrize(
    ("states", "value", "count"), [("RRRMR", "", 5), ("R", "", 1), ("RRRRR", "replicaCount=5", None), ("TT", "", None)]
)
def test_hooks_keep_the_pods_of_a_deleted_statefulset(states, value, count):
    """While the volumes grow, Argo CD or a rollback would create it with another number."""
    running = Running(states)
    del running.objects["kvorum"]

    upgrade, rollback = (running.refusal_of_hook(value, job=job) for job in ("preflight", "rollback"))

    assert f"set replicaCount={count}" in upgrade if count else upgrade is None
    assert f"from {count} to 3" in rollback if count else rollback is None


# --- rollbacks -------------------------------------------------------------------------------------------------------


def rolling_back(running: Running, target: str, manager: str = "helm", others: str = "") -> Running:
    """Revision 3 is the rollback to revision 1, which has the default values and the status ``target``."""
    manifest = f"---\n{others}\n---\n{yaml.safe_dump_all(of('StatefulSet', render()))}"
    release = {"info": {"description": "Rollback to 1"}, "manifest": manifest}
    packed = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(release).encode()))).decode()
    for revision, status in ((1, target), (3, "pending-rollback")):
        metadata = {"labels": {"status": status}, "managedFields": [{"manager": manager}]}
        running.objects[f"sh.helm.release.v1.kvorum.v{revision}"] = {"metadata": metadata, "data": {"release": packed}}
    return running


@pytest.mark.parametrize(
    ("states", "target", "manager", "said", "writes"),
    [
        ("RRR", "deployed", "helm", None, []),
        ("DRRRR", "deployed", "helm", "their number stays 5", ["DELETE", "PATCH"]),
        ("R", "deployed", "helm", "their number stays 1", ["DELETE", "PATCH"]),
        ("RRRRR", "deployed", "helm-controller", "their number stays 5", ["PATCH"]),
        ("DDRRR", "deployed", "helm", "from 5 to 3. Nothing was changed", ["DELETE"]),  # no pod to spare
        ("RRRRR", "superseded", "helm", "--revision 1 ", ["DELETE"]),
        ("", "superseded", "helm", "from 0 to 3", ["DELETE"]),
    ],
)
def test_hook_stops_a_rollback_to_another_number(states, target, manager, said, writes):
    """After a failed upgrade it restores the pods itself. e2e/tests/test_rollback.py has the real Helm."""
    running = rolling_back(scaled(states, "3"), target, manager)

    refusal = running.refusal_of_hook(job="rollback")

    assert said in refusal if said else refusal is None
    assert [method for method, _, _ in running.writes] == writes


@pytest.mark.parametrize(("operation", "replicas"), [("Apply", 5), ("Update", None)])
def test_hook_restores_the_pod_template_without_the_number(operation, replicas):
    """In Helm's name. A restart by kubectl stays in the template, as it does in Helm's own rollback."""
    running = rolling_back(scaled("RRRRR", "5", f"{operation} kubectl"), "deployed")
    running.statefulset["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] = "noon"

    running.refusal_of_hook(job="rollback")

    (_, deleted, _), (_, path, body) = running.writes
    assert path.startswith("kvorum?fieldManager=helm")
    assert body["spec"]["template"]["spec"] == pods(render())["server"]["spec"]
    assert body["spec"].get("replicas") == replicas
    assert ("noon" in str(body)) is (operation == "Update")
    assert deleted == "sh.helm.release.v1.kvorum.v3"


@pytest.mark.parametrize(
    ("step", "size", "said"), [("none", "8Gi", "one step at a time"), ("require", "16Gi", "cannot shrink to 8Gi")]
)
def test_hook_stops_a_rollback_that_would_end_halfway(step, size, said):
    """The number of pods is the same. But the pods would not understand each other, or the volumes have grown."""
    running = rolling_back(Running(step=step), "superseded")
    running.statefulset["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = size

    assert said in running.refusal_of_hook(job="rollback")
    assert [method for method, _, _ in running.writes] == ["DELETE"]


@pytest.mark.parametrize(("status", "deleted"), [("pending-rollback", ["v3"]), ("deployed", [])])
def test_hook_takes_no_abandoned_rollback_for_its_own(status, deleted):
    """Revision 2 stays pending for good if its job never started, and a second rollback followed."""
    running = rolling_back(scaled("RRRRR", "3"), "superseded")
    record = "sh.helm.release.v1.kvorum."
    running.objects[f"{record}v2"] = running.objects[f"{record}v3"]
    running.objects[f"{record}v3"] = running.objects[f"{record}v3"] | {"metadata": {"labels": {"status": status}}}

    running.refusal_of_hook(job="rollback")

    assert [name.removeprefix(record) for _, name, _ in running.writes] == deleted


def test_hook_restores_the_pods_whatever_a_parent_chart_has():
    """Helm reads a bare =, as in the definitions of Prometheus's operator. PyYAML does not."""
    others = "kind: CustomResourceDefinition\nmetadata: {name: other}\nenum:\n- =\n"
    running = rolling_back(scaled("RRRRR", "3"), "deployed", others=others)

    assert "their number stays 5" in running.refusal_of_hook(job="rollback")


def test_hook_restores_the_pods_once_one_can_be_spared():
    """One pod is drained, and the failed upgrade is still replacing another. A third would cost the quorum."""
    running = rolling_back(scaled("DRTRR", "3"), "deployed")
    running.later = lambda: running.writes.append(running.objects["kvorum-2"]["metadata"].pop("deletionTimestamp"))

    assert "their number stays 5" in running.refusal_of_hook(job="rollback")
    assert [running.writes[1], running.writes[2][0]] == ["now", "PATCH"]


@pytest.mark.parametrize(("job", "ahead"), [("rollback", 0), ("rollback", 1), ("preflight", 1)])
def test_hooks_refuse_an_image_that_cannot_open_the_data(job, ahead):
    """The hook runs in that image, and asks the pods for the cluster version."""

    class Status(BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"cluster_version": %d}' % (NEWEST + ahead))

    running = rolling_back(Running(), "deployed")
    with HTTPServer(("127.0.0.1", 0), Status) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        running.status_port = server.server_port
        refusal = running.refusal_of_hook(job=job)

    assert f"version is {NEWEST + 1}, and the image knows up to {NEWEST}." in refusal if ahead else refusal is None
    assert "PATCH" not in str(running.writes)


def test_hook_of_rollbacks_may_touch_no_other_secret():
    """Only Helm's records of this release, and only while Helm rolls back."""
    (role,) = (each for each in of("Role", render()) if each["metadata"]["name"] == "kvorum-check-rollback")
    (names,) = (rule["resourceNames"] for rule in role["rules"] if rule["resources"] == ["secrets"])

    assert role["metadata"]["annotations"]["helm.sh/hook"] == "pre-rollback"
    assert {name.rstrip("0123456789") for name in names} == {"sh.helm.release.v1.kvorum.v"}


# --- other tools -----------------------------------------------------------------------------------------------------


def test_chart_takes_the_versions_of_flux(tmp_path):
    """Flux appends a plus and a revision, which no label may hold."""
    run(["helm", "package", str(CHART), "--version", f"0.3.0+{'a' * 64}", "--destination", str(tmp_path)])
    objects = render(chart=next(tmp_path.glob("*.tgz")))

    labels = {value for each in objects for value in each["metadata"]["labels"].values()}
    assert [value for value in labels if not re.fullmatch(r"[\w.-]{1,63}", value)] == []


def test_chart_works_below_a_parent(tmp_path):
    """With a condition and global values. A command that set replicaCount would scale the parent's own pods."""
    shutil.copytree(CHART, tmp_path / "charts" / "kvorum")
    dependency = {"name": "kvorum", "version": "*", "condition": "kvorum.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))

    unhashed = ("--is-upgrade",)  # the hash in a hook's name covers its messages
    below = render("kvorum.enabled=true", "global.a=b", "kvorum.replicaCount=null", chart=tmp_path, flags=unhashed)

    alone, versions = re.subn(r"CHART --version [0-9]\S+", "CHART", str(render(flags=unhashed)))
    assert versions
    assert str(below) == alone.replace("--set ", "--set kvorum.")
    assert render("kvorum.enabled=false", chart=tmp_path) == []


def test_chart_with_all_monitoring_fits_kubectl_apply():
    """Argo CD and kubectl apply keep a copy of each object in an annotation, for which Kubernetes allows 256 KiB."""
    for each in render("metrics.dashboard.enabled=true", "metrics.prometheusRule.enabled=true"):
        assert len(re.sub("[<>&]", "escape", json.dumps(each))) < 250 * 1024, each["metadata"]["name"]


def test_chart_grants_only_what_the_admin_of_a_namespace_has():
    """Kubernetes lets nobody grant more. Its role admin may write no Events in the group events.k8s.io."""
    groups = {group for role in of("Role", render(JOBS)) for rule in role["rules"] for group in rule["apiGroups"]}

    assert groups == {"", "apps"}


def test_chart_labels_all_that_checks_a_rollback():
    """other-tools.md tells kubectl apply to leave it out by that label."""
    hooks = [each for each in render() if each["metadata"].get("annotations", {}).get("helm.sh/hook") == "pre-rollback"]

    assert [each["metadata"]["labels"]["app.kubernetes.io/component"] for each in hooks] == ["rollback"] * 4


def test_chart_names_of_jobs_fit_and_stay_apart():
    """For the longest names of releases, which differ only where the jobs' names are cut."""
    found = [render(JOBS, name=f"{'a' * 48}{end}") for end in "bc"]

    names = [each["metadata"]["name"] for objects in found for each in of("CronJob", objects) + of("Job", objects)]
    assert len(set(names)) == len(names) >= 6
    assert max(map(len, names)) <= 52


def documented(heading: str) -> list[dict]:
    """The chart with the values that other-tools.md gives below a heading."""
    section = (ROOT / "docs" / "operations" / "other-tools.md").read_text().partition(f"## {heading}\n")[2]
    return render(JOBS, file=markdown.code(section, "yaml")[0])


def test_chart_leaves_the_ids_to_openshift():
    """In every pod."""
    found = pods(documented("OpenShift"))

    assert {"server", "test", "certificates", "preflight"} <= set(found)
    assert not re.search("runAsUser|runAsGroup|fsGroup'", str(found))


def test_chart_jobs_end_in_a_mesh():
    """Each has no sidecar, or a native one; the servers may reach the control plane."""
    objects = documented("A service mesh")
    found = {component: pod["metadata"] for component, pod in pods(objects).items()}

    assert "sidecar" not in str(found.pop("server"))
    assert {each["annotations"]["sidecar.istio.io/nativeSidecar"] for each in found.values()} == {"true"}
    assert {found[name]["labels"]["sidecar.istio.io/inject"] for name in ("certificates", "preflight", "rollback")} == {
        "false"
    }
    assert "15012" in str(of("NetworkPolicy", objects))


@pytest.mark.parametrize(
    ("value", "protocols"),
    [
        ("tls.mode=none", ["http", "http"]),
        ("tls.required=true", ["https", "https"]),
        ("service.type=LoadBalancer", ["tcp"]),
    ],
)
def test_chart_services_name_the_protocol_of_the_http_port(value, protocols):
    """A Service that leads out of the cluster does not have the port."""
    ports = [port for service in of("Service", render(value)) for port in service["spec"]["ports"]]

    assert [port["appProtocol"] for port in ports if port["name"] == "http"] == protocols


def test_chart_ca_of_cert_manager_keeps_its_key():
    """Programs hold copies of the CA's certificate."""
    certificates = [each["spec"] for each in of("Certificate", render("tls.mode=cert-manager"))]

    assert [spec["privateKey"]["rotationPolicy"] for spec in certificates if spec.get("isCA")] == ["Never"]
