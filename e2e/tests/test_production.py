"""The install page's commands give a cluster for production, in whose pods the runbooks' commands work."""

from __future__ import annotations

import json
import re
import subprocess
import time
from urllib.parse import urlsplit

import pytest
import yaml

from cluster import monitoring
from cluster.commands import Kubectl, not_yet, run, say, wait_until
from cluster.programs import program
from cluster.prometheus import substituted, variables_of
from cluster.release import CHART, PROXIED, ROOT
from cluster.teardown import delete_namespaces
from tests.support.object_store import BUCKET
from tests.unit.status.advised import REFUSED, for_a_pod

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1800)]

PAGE = (ROOT / "docs/operations/install.md").read_text(encoding="utf-8")
PREFIX = f"s3://{BUCKET}/kvorum/"
WRITER = """
import itertools, time, kvorum
with kvorum.connect() as db:
    for number in itertools.count():
        db.set(("order", number), number)
        print("wrote", time.time())
        time.sleep(0.2)
"""


@pytest.fixture
def shop(release):
    """The values make this namespace."""
    yield Kubectl(f"{release.namespace}-shop")
    delete_namespaces([f"{release.namespace}-shop"])


def adapted_values(release, shop, store):
    """Beside the names, only what this cluster can't give differs from the file."""
    text = (CHART / "values-production.yaml").read_text()
    values = yaml.safe_load(re.sub(r"(?:(?<=name: )|(?<=namespace: ))shop\b|shop(?=/web)", shop.namespace, text))
    values["image"]["repository"], _, values["image"]["tag"] = release.image.rpartition(":")
    values["backup"] |= {"to": PREFIX, "ports": [urlsplit(store.endpoint).port]}
    values["networkPolicy"] = {"enabled": PROXIED["networkPolicy.enabled"]}
    if len(Kubectl().get("nodes")["items"]) < 3:
        values["affinityPreset"], values["resources"]["requests"]["cpu"] = "soft", "100m"
    if not release.kubectl("get", "customresourcedefinitions", *monitoring.CRDS, "--ignore-not-found"):
        del values["metrics"]
    return values


def install(release, values, store, folder):
    """The scenario's namespace exists already."""
    (folder / "helm").symlink_to(CHART.parent)
    (folder / "values.yaml").write_text(json.dumps(values))
    (folder / "bucket.env").write_text("".join(f"{name}={value}\n" for name, value in store.variables.items()))
    section = PAGE.partition("\n## Install for production\n")[2].partition("\n## ")[0]
    for line in re.findall(r"^    (.*--namespace data.*)", section, re.MULTILINE):
        command = line.replace("--namespace data", f"--namespace {release.namespace}")
        say(f"$ {command}\n{run(command.split(), directory=folder, timeout_s=330)}")


def in_pod(release, *words, given=""):
    command = ["kubectl", "-n", release.namespace, "exec", "--stdin", "kvorum-0", "-c", "kvorum", "--", *words]
    return subprocess.run(
        command, input=given, capture_output=True, text=True, errors="replace", timeout=180, check=False
    )


def check_access(release, url):
    """The pods' own commands, and the administrator's token."""
    top = in_pod(release, "kvorum", "top")
    assert top.stdout.startswith("3 of 3 nodes"), top
    assert "('shop', 'order'" in top.stdout
    assert "order" in in_pod(release, "kvorum", "range", "--url", url, "--limit=1").stdout
    token = release.kubectl("create", "token", "ops", "--audience", "kvorum")
    line = "KVORUM_TOKEN=$(cat) KVORUM_TLS__CA_FILE=/etc/kvorum-tls/ca.crt kvorum top"
    assert in_pod(release, "sh", "-c", line, given=token).stdout.startswith("3 of 3 nodes")


def check_backups(release):
    for job in ("backup", "prove"):
        release.kubectl("create", "job", f"{job}-now", f"--from=cronjob/kvorum-{job}")
        release.kubectl("wait", "--for=condition=complete", f"job/{job}-now", "--timeout=240s", timeout_s=250)
    listed = release.kubectl("exec", "deployment/kvorum-archive", "--", "kvorum", "snapshot", "list", PREFIX)
    assert ".snapshot" in listed


def check_commits_across_a_failover(release, shop, folder):
    """The tile stays within the rates that the writer has had, in any five seconds."""
    values = monitoring.SERVICE_MONITOR | monitoring.RULES | monitoring.DASHBOARD
    rendered = release.template(values | {"metrics.serviceMonitor.interval": "5s"})
    made = {each["kind"]: each for each in yaml.safe_load_all(rendered) if each}
    dashboard = json.loads(made["ConfigMap"]["data"]["kvorum.json"])
    (tile,) = (panel["targets"][0]["expr"] for panel in dashboard["panels"] if panel["title"] == "Commits")
    query, shown = substituted(tile, variables_of(release.namespace, "kvorum")), []
    watched = monitoring.Monitoring(made["ServiceMonitor"]["spec"], made["PrometheusRule"]["spec"], dashboard)
    with monitoring.watch(release, watched, folder) as prometheus:
        wait_until(lambda: prometheus.query(query) or not_yet("no data"), "the tile shows a rate", 90)
        release.delete_pod(release.leader())
        begun = int(time.time())
        for _ in range(40):
            shown += prometheus.query(query) or [-1]
            time.sleep(1)
        ended = int(time.time())
    wrote = [float(moment) for moment in re.findall(r"wrote (\S+)", shop("logs", "program"))]
    rates = [sum(end - 5 < moment <= end for moment in wrote) / 5 for end in range(begun - 10, ended)]
    say(f"Commits: {[round(rate, 1) for rate in shown]}, the writer: {rates}")
    assert all(max(min(rates) - 1, 0) < rate < max(rates) + 1 for rate in shown)
    release.ready(3)


def test_one_install_gives_a_cluster_for_production(release, shop, store, tmp_path):
    """The runbooks' commands come last, because some of them change the cluster. Many fail for want of a queue."""
    monitoring.needed()
    install(release, adapted_values(release, shop, store), store, tmp_path)
    writer = program("program", release, "shop", WRITER)
    writer["spec"]["serviceAccountName"] = "web"
    url = writer["spec"]["containers"][0]["env"][0]["value"]
    shop.apply(writer)
    wait_until(lambda: "wrote" in shop("logs", "program") or not_yet("no write"), "the program writes", 240)

    check_access(release, url)
    check_backups(release)
    check_commits_across_a_failover(release, shop, tmp_path)

    refused = {}
    for words in sorted(for_a_pod(url), key=lambda words: words[0] == "member"):
        done = in_pod(release, "kvorum", *words)
        say(f"$ kvorum {' '.join(words)}: {done.returncode} {done.stderr}")
        if done.returncode and REFUSED.search(done.stderr):
            refused[words] = done.stderr
    assert refused == {}
