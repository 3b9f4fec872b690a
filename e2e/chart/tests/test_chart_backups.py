"""What the chart renders for backups and for a restore. Needs the `helm` command."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import typer

from cluster.release import ROOT
from cluster.rendering import needs_helm, notes, objects, one_worker, refusal, render
from kvorum.archiver.health import Health
from kvorum.archiver.process import STOP_S
from kvorum.cli.commands import app
from kvorum.config.load import Flags, load_settings
from kvorum.config.moment import read_duration

pytestmark = [needs_helm, one_worker]

KEY = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
SCHEDULE = "backup.schedule=17 * * * *"
BUCKET = (SCHEDULE, "backup.to=s3://safe/kvorum", "backup.credentialsSecret=keys")
ARCHIVE = "backup.archive.enabled=true"
PROVE = "backup.prove.schedule=43 4 * * *"
RESTORE = (*BUCKET, "restore.from=s3://safe/kvorum/")
VERSION = 1_798_293_723_000_123


def job_pod(found, name="kvorum-backup"):
    return found["CronJob", name]["spec"]["jobTemplate"]["spec"]["template"]


def options(pod):
    """What kvorum makes of the arguments of the pod's container."""
    command, arguments = typer.main.get_command(app), list(pod["spec"]["containers"][0]["args"])
    while hasattr(command, "commands"):
        command = command.commands[arguments.pop(0)]
    return command.make_context(command.name, arguments, **app.info.context_settings).params


def mounted(pod):
    """The volume behind each mount of the first container."""
    volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
    return {
        mount["mountPath"].rstrip("/"): volumes.get(mount["name"])
        for mount in pod["spec"]["containers"][0]["volumeMounts"]
    }


def restore_settings(pod, tmp_path):
    file = tmp_path / "kvorum.toml"
    file.write_text(pod["metadata"]["annotations"]["kvorum.io/config"])
    environment = {"POD_NAME": "kvorum-0", "POD_NAMESPACE": "data"}
    settings, warnings = load_settings(config_file=file, environment=environment, flags=Flags())
    assert warnings == []
    return settings.restore


def test_schedule_changes_nothing_in_the_pods():
    """Without a schedule nothing of backups is rendered; with one, no pod restarts or gets the bucket's keys."""
    plain, scheduled = objects(), objects(*BUCKET, ARCHIVE, PROVE)

    assert not [name for _, name in plain if name.endswith(("backup", "archive", "prove"))]
    assert plain["StatefulSet", "kvorum"] == scheduled["StatefulSet", "kvorum"]


def test_job_for_a_bucket():
    """Its command is one that kvorum takes, with the Secret, a token and the restrictions of the other pods."""
    more = ("backup.keepFor=30d", f"backup.encryptTo={{{KEY}}}", "backup.timeZone=Asia/Tokyo", "firstOrdinal=4")
    found = objects(*BUCKET, *more, "backup.cloudCredentials=true", "jobs.podLabels.team=shop")
    pod, server = job_pod(found), found["StatefulSet", "kvorum"]["spec"]["template"]["spec"]
    container, given = pod["spec"]["containers"][0], options(pod)

    assert container["args"][:3] == ["snapshot", "save", "s3://safe/kvorum/"]
    assert (given["keep"], list(given["encrypt_to"]), given["cloud_credentials"]) == (14, [KEY], True)
    assert given["endpoints"].startswith("kvorum-4.kvorum-headless.data.svc.cluster.local:9090,kvorum-5.")
    assert found["CronJob", "kvorum-backup"]["spec"]["timeZone"] == "Asia/Tokyo"
    assert container["envFrom"] == [{"secretRef": {"name": "keys"}}]
    assert ("ServiceAccount", pod["spec"]["serviceAccountName"]) in found
    assert pod["spec"]["securityContext"] == server["securityContext"]
    assert container["securityContext"] == server["containers"][0]["securityContext"]
    assert pod["metadata"]["labels"]["team"] == "shop"
    assert ("PersistentVolumeClaim", "kvorum-backup") not in found


def test_policies_let_job_and_restore_through():
    """The job reaches the HTTP port and the store; the pods reach the store only if they may have to restore."""
    found = objects(*BUCKET, "backup.ports={9000}")
    labels = job_pod(found)["metadata"]["labels"]
    servers, job = (found["NetworkPolicy", name]["spec"] for name in ("kvorum-backup-servers", "kvorum-backup"))
    store = {"ports": [{"port": 9000, "protocol": "TCP"}]}
    restoring = objects("restore.from=s3://safe/kvorum/", "restore.credentialsSecret=keys", "backup.ports={9000}")

    assert servers["ingress"][0]["from"] == [{"podSelector": job["podSelector"]}]
    assert job["podSelector"]["matchLabels"].items() <= labels.items()
    assert store in job["egress"]
    assert "egress" not in servers
    assert restoring["NetworkPolicy", "kvorum-backup-servers"]["spec"]["egress"] == [store]


def test_backup_volume_outlasts_the_data():
    """Neither an uninstall nor the documented deletion by labels takes it; a job binds it for helm --wait."""
    found = objects(SCHEDULE)
    claim, pod = found["PersistentVolumeClaim", "kvorum-backup"]["metadata"], job_pod(found)
    (binder,) = (each["spec"]["template"] for (kind, name), each in found.items() if kind == "Job" and "bind" in name)

    assert claim["annotations"]["helm.sh/resource-policy"] == "keep"
    assert "app.kubernetes.io/instance" not in claim["labels"]
    assert pod["spec"]["containers"][0]["args"][2] == "/var/backups/kvorum/"
    for each in (pod, binder):
        assert mounted(each)["/var/backups/kvorum"]["persistentVolumeClaim"] == {"claimName": "kvorum-backup"}
    assert ("PersistentVolumeClaim", "kvorum-backup") not in objects(SCHEDULE, "backup.volume.existingClaim=mine")


def test_restore_reuses_the_keys_of_the_backups(tmp_path):
    """The node finds them where they are mounted, and a pod starts even if the Secrets are gone."""
    found = objects(*BUCKET, "restore.from=s3://safe/kvorum/", "restore.identitySecret=age", "restore.orEmpty=true")
    pod = found["StatefulSet", "kvorum"]["spec"]["template"]
    settings, volumes = restore_settings(pod, tmp_path), mounted(pod)
    secrets = [
        volumes[path]["secret"] for path in (settings.credentials_directory, str(Path(settings.identity_file).parent))
    ]

    assert (settings.source, settings.or_empty, settings.cloud_credentials) == ("s3://safe/kvorum/", True, False)
    assert [(secret["secretName"], secret["optional"]) for secret in secrets] == [("keys", True), ("age", True)]


def test_job_has_the_files_of_the_secret_where_a_restore_has_them(tmp_path):
    """So one value of AWS_CA_BUNDLE serves both. The prefix may lack its last slash in both values, too."""
    found = objects(*BUCKET, "restore.from=s3://safe/kvorum")
    settings = restore_settings(found["StatefulSet", "kvorum"]["spec"]["template"], tmp_path)

    assert mounted(job_pod(found))[settings.credentials_directory]["secret"]["secretName"] == "keys"
    assert settings.source == "s3://safe/kvorum/"


@pytest.mark.parametrize(("named", "takes"), [("data/kvorum", True), ("production/kvorum", False)])
def test_only_the_named_release_takes_a_prefix_over(named, takes):
    """A drill with the same values does not."""
    arguments = job_pod(objects(*BUCKET, f"backup.takeOver={named}"))["spec"]["containers"][0]["args"]

    assert ("--take-over" in arguments) is takes


@pytest.mark.parametrize("more", [(), ("tls.mode=secret", "tls.secretName=mine")])
def test_every_pod_may_reach_what_it_needs_where_egress_is_denied(more):
    """A hook has only the policies that are hooks before it. The API and the store can be narrowed to their hosts."""
    api, store = [{"ipBlock": {"cidr": "10.0.0.1/32"}}], [{"ipBlock": {"cidr": "10.0.0.2/32"}}]
    narrowed = "networkPolicy.apiTo[0].ipBlock.cidr=10.0.0.1/32", "networkPolicy.storeTo[0].ipBlock.cidr=10.0.0.2/32"
    found = objects(*BUCKET, ARCHIVE, PROVE, *narrowed, *more)
    servers = [{"podSelector": found["NetworkPolicy", "kvorum"]["spec"]["podSelector"]}]
    needs = {"test": (9090, servers), **dict.fromkeys(("backup", "archive", "prove"), (443, store))}

    def hook(owner):
        notes = owner["metadata"].get("annotations", {})
        events = {event for event in notes.get("helm.sh/hook", "").split(",") if event.startswith("pre-")}
        return events, int(notes.get("helm.sh/hook-weight", 0))

    def applies(policy, owner, labels):
        selector, (events, weight), (policy_events, policy_weight) = (
            policy["spec"]["podSelector"],
            *map(hook, (owner, policy)),
        )
        return (
            selector["matchLabels"].items() <= labels.items()
            and all(labels[each["key"]] in each["values"] for each in selector.get("matchExpressions", []))
            and (events <= policy_events and policy_weight < weight if events else not policy_events)
        )

    owners = [
        each for (kind, _), each in found.items() if kind in {"StatefulSet", "Deployment", "CronJob", "Job", "Pod"}
    ]
    for owner in owners:
        labels = owner["spec"].get("jobTemplate", owner)["spec"].get("template", owner)["metadata"]["labels"]
        policies = [
            each for (kind, _), each in found.items() if kind == "NetworkPolicy" and applies(each, owner, labels)
        ]
        rules = [rule for policy in policies for rule in policy["spec"].get("egress", [])]
        allowed = [(port["port"], rule.get("to")) for rule in rules for port in rule["ports"]]
        assert needs.get(labels["app.kubernetes.io/component"], (6443, api)) in allowed, owner["metadata"]["name"]
        assert (8090, servers) in allowed or labels["app.kubernetes.io/component"] not in {"preflight", "rollback"}
        assert {port for port, to in allowed if not to} == {53, 5353}
    assert len(owners) == (7 if more else 9)


def test_restore_from_the_backup_volume(tmp_path):
    """The pods mount it read-only."""
    found = objects("restore.from=volume:old.snapshot", "backup.volume.accessModes={ReadWriteMany}")
    pod = found["StatefulSet", "kvorum"]["spec"]["template"]
    source = Path(restore_settings(pod, tmp_path).source)

    assert source.name == "old.snapshot"
    assert mounted(pod)[str(source.parent)]["persistentVolumeClaim"] == {"claimName": "kvorum-backup", "readOnly": True}


def test_open_cluster_without_tls_is_backed_up_without_a_token():
    """The way out that the refusal below names."""
    pod = job_pod(objects(*BUCKET, "tls.mode=none", "closed=false", "http.admin=anyone"))

    assert "env" not in pod["spec"]["containers"][0]


def test_archiver_needs_no_schedule():
    """It gets the user, the keys and the restrictions of the job, reaches the nodes, and its backups are watched."""
    more = (f"backup.encryptTo={{{KEY}}}", "backup.archive.backupEvery=6h", "metrics.prometheusRule.enabled=true")
    found, job = objects(*BUCKET[1:], ARCHIVE, *more), job_pod(objects(*BUCKET))["spec"]
    deployment = found["Deployment", "kvorum-archive"]["spec"]
    pod, given = deployment["template"], options(deployment["template"])
    servers, policy = (found["NetworkPolicy", name]["spec"] for name in ("kvorum", "kvorum-archive"))

    assert (given["prefix"], given["backup_every"], list(given["encrypt_to"])) == ("s3://safe/kvorum/", "6h", [KEY])
    assert ("CronJob", "kvorum-backup") not in found
    assert ("ServiceAccount", job["serviceAccountName"]) in found
    assert 'rights = ["backup"]' in found["ConfigMap", "kvorum-access"]["data"]["access.toml"]
    for key in ("serviceAccountName", "securityContext", "volumes"):
        assert pod["spec"][key] == job[key]
    assert pod["spec"]["containers"][0]["env"][:2] == job["containers"][0]["env"]
    for key in ("envFrom", "securityContext", "volumeMounts"):
        assert pod["spec"]["containers"][0][key] == job["containers"][0][key]
    assert deployment["selector"] == policy["podSelector"] == {"matchLabels": pod["metadata"]["labels"]}
    assert {"to": [{"podSelector": servers["podSelector"]}], "ports": servers["ingress"][2]["ports"]} in policy[
        "egress"
    ]
    assert servers["ingress"][2]["from"][0]["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert "kvorum-backup-limit" in [group["name"] for group in found["PrometheusRule", "kvorum"]["spec"]["groups"]]


def test_archiver_takes_its_settings_from_variables(monkeypatch):
    """Kubernetes waits for the lingering and the last piece."""
    pod = objects(*BUCKET, ARCHIVE, PROVE)["Deployment", "kvorum-archive"]["spec"]["template"]
    (container,) = pod["spec"]["containers"]
    for variable in container["env"]:
        monkeypatch.setenv(variable["name"], variable["value"])
    given = options(pod)

    assert mounted(pod)[str(given["credentials_directory"])]["secret"]["secretName"] == "keys"
    assert read_duration(given["linger"], "").total_seconds() + STOP_S < pod["spec"]["terminationGracePeriodSeconds"]
    assert given["health_file"]


def test_archiver_outlasts_a_drain_that_has_a_unit():
    """The chart reads the time as a node does."""
    found = objects(*BUCKET, ARCHIVE, "config.discovery.drain_seconds=1 minute 30s")
    (container,) = found["Deployment", "kvorum-archive"]["spec"]["template"]["spec"]["containers"]
    assert "97s" in [variable["value"] for variable in container["env"]]


def test_probes_of_the_archiver_ask_its_file(tmp_path):
    """The archiver has begun, and has stored nothing."""
    (container,) = objects(*BUCKET, ARCHIVE, PROVE)["Deployment", "kvorum-archive"]["spec"]["template"]["spec"][
        "containers"
    ]

    def probe(kind):
        variables = {"KVORUM_HEALTH_FILE": str(tmp_path / "health"), "PYTHONPATH": f"{ROOT}/service:{ROOT}/client"}
        command = [sys.executable, "-S", *container[f"{kind}Probe"]["exec"]["command"][1:]]
        ended = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
        return ended.returncode, ended.stderr.strip()

    assert probe("liveness")[0] == 1
    Health(tmp_path / "health")
    assert probe("liveness") == (0, "")
    assert probe("readiness") == (1, "the archiver has stored nothing yet")


def test_archiver_without_nodes_does_not_hold_helm_up():
    """It could never become ready."""
    pod = objects(ARCHIVE, "diagnosticMode=true")["Deployment", "kvorum-archive"]["spec"]["template"]

    assert "readinessProbe" not in pod["spec"]["containers"][0]


def test_durations_may_be_spelled_out():
    """As on the command line."""
    spelled = ("backup.keepFor=1 week", "backup.archive.every=10 seconds", "backup.archive.backupEvery=1D")
    given = options(objects(ARCHIVE, *spelled)["Deployment", "kvorum-archive"]["spec"]["template"])

    found = [read_duration(given[name], name).total_seconds() for name in ("keep_for", "every", "backup_every")]
    assert found == [604_800, 10, 86_400]


@pytest.mark.parametrize(
    ("value", "kept"),
    [(PROVE, (14, "7d")), ("backup.keepFor=30d", (14, "30d")), ("backup.keep=0", (None, None))],
)
def test_archiver_and_job_keep_the_same(value, kept):
    """Neither deletes what the other would keep."""
    found = objects(*BUCKET, ARCHIVE, value)

    for given in map(options, (job_pod(found), found["Deployment", "kvorum-archive"]["spec"]["template"])):
        assert (given["keep"], given["keep_for"]) == kept


def test_archiver_on_a_volume_ends_before_the_next_starts():
    """The next one may be on another node, and could not mount it."""
    found = objects(ARCHIVE)
    deployment = found["Deployment", "kvorum-archive"]["spec"]
    volume = mounted(deployment["template"])[options(deployment["template"])["prefix"].rstrip("/")]

    assert deployment["strategy"] == {"type": "Recreate"}
    assert ("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"]) in found


def test_prove_job_reads_as_a_restore_would():
    """With its keys, in scratch space of the volumes' size, and without a way to the nodes."""
    secrets = ("restore.credentialsSecret=reader", "restore.identitySecret=age")
    found = objects(*BUCKET, ARCHIVE, PROVE, *secrets, "storage.size=50Gi")
    pod = job_pod(found, "kvorum-prove")
    given, volumes = options(pod), mounted(pod)

    assert (given["file"], given["at"]) == ("s3://safe/kvorum/", "end")
    assert pod["spec"]["containers"][0]["envFrom"] == [{"secretRef": {"name": "reader"}}]
    assert volumes[str(Path(*given["identity"]).parent)]["secret"]["secretName"] == "age"
    assert volumes[str(given["scratch"])]["emptyDir"] == {"sizeLimit": "50Gi"}
    assert pod["spec"]["containers"][0]["resources"]["requests"]["ephemeral-storage"] == "50Gi"
    assert not [rule for rule in found["NetworkPolicy", "kvorum-prove"]["spec"]["egress"] if "to" in rule]


def test_prove_job_on_volumes():
    """It reads the backup volume, and gets one of its own."""
    found = objects(SCHEDULE, PROVE, "backup.prove.storageClassName=fast", "backup.prove.scratchSize=1Ti")
    pod = job_pod(found, "kvorum-prove")
    given, volumes = options(pod), mounted(pod)
    claim = volumes[str(given["scratch"])]["ephemeral"]["volumeClaimTemplate"]["spec"]

    assert volumes[given["file"].rstrip("/")]["persistentVolumeClaim"] == {"claimName": "kvorum-backup"}
    assert (claim["storageClassName"], claim["resources"], given["at"]) == (
        "fast",
        {"requests": {"storage": "1Ti"}},
        None,
    )
    assert found["CronJob", "kvorum-prove"]["spec"]["jobTemplate"]["spec"]["ttlSecondsAfterFinished"] == 3600
    assert "ephemeral-storage" not in pod["spec"]["containers"][0]["resources"]["requests"]


def test_prove_job_keeps_its_own_ephemeral_storage_and_is_watched():
    """A request above the user's limit would be refused. The alerts get the name of the CronJob."""
    more = ("backup.prove.resources.limits.ephemeral-storage=1Gi", "metrics.prometheusRule.enabled=true")
    found = objects(*BUCKET, PROVE, *more)
    rules = [rule for group in found["PrometheusRule", "kvorum"]["spec"]["groups"] for rule in group["rules"]]
    (record,) = (rule for rule in rules if rule.get("record") == "kvorum:proof_delay_max:seconds")

    assert "ephemeral-storage" not in job_pod(found, "kvorum-prove")["spec"]["containers"][0]["resources"]["requests"]
    assert ("CronJob", record["labels"]["cronjob"]) in found


@pytest.mark.parametrize(
    ("values", "file", "moment"),
    [
        ((), "restore: {at: 2030-01-31T14:05:00.250Z}", ("2030-01-31T14:05:00.250Z", None)),
        ((), "restore: {at: 2030-01-31 14:05:00 +01:00}", ("2030-01-31 14:05:00 +01:00", None)),
        (("restore.at=2030-01-31 14:05 Europe/Berlin",), "", ("2030-01-31 14:05 Europe/Berlin", None)),
        ((), f"restore: {{atVersion: {VERSION}}}", (None, VERSION)),
        ((), f"restore: {{atVersion: '{2**53 - 1}'}}", (None, 2**53 - 1)),
        ((f"restore.atVersion={VERSION}",), "", (None, VERSION)),
    ],
)
def test_moment_of_a_restore_survives_helm(values, file, moment, tmp_path):
    """Helm reads the numbers of a file as floats, and YAML has times of its own."""
    (statefulset,) = (each for each in render(*RESTORE, *values, file=file) if each["kind"] == "StatefulSet")
    settings = restore_settings(statefulset["spec"]["template"], tmp_path)

    assert (settings.at, settings.at_version) == moment


def test_notes_warn_of_a_moment_that_stays_set():
    """The next loss of all volumes would go back to it."""
    assert "WARNING: remove restore.atVersion" in notes(*RESTORE, f"restore.atVersion={VERSION}")
    assert "WARNING" not in notes(*RESTORE, ARCHIVE, "restore.at=END")


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ((SCHEDULE, "backup.to=s3://safe/kvorum/"), "backup.credentialsSecret"),
        ((SCHEDULE, "backup.to=file:///tmp/"), "s3://"),
        ((*BUCKET, "tls.mode=none"), "tls.mode"),
        ((*BUCKET, "http.admin=nobody"), "http.admin"),
        ((*BUCKET, "http.admin=false"), "http.admin"),
        ((*BUCKET, "config.http.admin=nobody"), "http.admin"),
        ((*BUCKET, "extraEnv[0].name=KVORUM_HTTP__ADMIN", "extraEnv[0].value=off"), "http.admin"),
        ((*BUCKET, "tls.mode=none", "closed=false", "http.admin=anyone", "config.http.admin=local"), "tls.mode"),
        ((*BUCKET, "backup.encryptTo={AGE-SECRET-KEY-1ABC}"), "encryptTo"),
        ((*BUCKET, f"backup.encryptTo={{age1pq1{KEY[4:]}}}"), "encryptTo"),
        (("restore.from=s3://safe/kvorum/",), "restore.credentialsSecret"),
        (("restore.from=volume:",), "ReadWriteMany"),
        ((ARCHIVE, "tls.mode=none"), "backup.archive.enabled"),
        ((ARCHIVE, SCHEDULE), "ReadWriteMany"),
        ((PROVE,), "needs backups"),
        ((*BUCKET, PROVE, f"backup.encryptTo={{{KEY}}}"), "restore.identitySecret"),
        (("restore.atVersion=7",), "need restore.from"),
        ((*RESTORE, "restore.at=end", "restore.atVersion=7"), "exclude each other"),
        ((*RESTORE, "restore.at=2030-01-31T14:05:00"), "restore"),
    ],
)
def test_values_that_could_never_work_are_refused(values, named):
    """At once, and not when the first backup fails at night."""
    assert named in refusal(*values)
