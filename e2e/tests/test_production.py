"""The manual's commands run on top of the values for production, and the runbooks' commands work in those pods."""

from __future__ import annotations

import json
import re
import subprocess
import time
import uuid
from urllib.parse import urlsplit

import pytest
import yaml

from cluster import monitoring
from cluster.commands import CommandError, Kubectl, not_yet, run, say, wait_until
from cluster.pages import COMMAND_S, kubeconfig_for
from cluster.programs import program
from cluster.prometheus import substituted, variables_of
from cluster.release import CHART, PROXIED, ROOT, Release
from tests.support.markdown import INDENTED, code
from tests.support.object_store import BUCKET
from tests.unit.status.advised import REFUSED, for_a_pod

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1800)]

PREFIX = f"s3://{BUCKET}/kvorum/"
WRITER = """
import itertools, time, kvorum
with kvorum.connect() as db:
    for number in itertools.count():
        db.set(("order", number), number)
        print("wrote", time.time())
        time.sleep(0.2)
"""


def printed(page, heading, containing):
    """The first block of commands below a heading that has this text."""
    text = (ROOT / "docs/operations" / page).read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return next(block for block in code(section, INDENTED) if containing in block)


class Operator:
    """Types the manual's commands. Only the names of namespaces and of the bucket are replaced: yours may exist."""

    def __init__(self, image, store, folder, new_namespace):
        self._folder, self._new_namespace = folder, new_namespace
        self._prefix = f"kvorum-e2e-{uuid.uuid4().hex[:8]}"
        self.release, self.drill = (Release(f"{self._prefix}-{name}", image) for name in ("data", "drill"))
        self.shop = Kubectl(f"{self._prefix}-shop")
        (folder / "helm").symlink_to(CHART.parent)
        (folder / "bucket.env").write_text("".join(f"{name}={value}\n" for name, value in store.variables.items()))
        self.values = self._adapted_values(store)

    def _renamed(self, text):
        namespaces = r"(?:(?<=namespace )|(?<=configmap kvorum-))(data|shop|drill)\b|\bshop(?=/web)"
        return re.sub(namespaces, rf"{self._prefix}-\g<0>", text).replace("my-bucket", BUCKET)

    def _adapted_values(self, store):
        """Only what this cluster can't give differs from the file."""
        values = yaml.safe_load(self._renamed((CHART / "values-production.yaml").read_text()))
        values["image"]["repository"], _, values["image"]["tag"] = self.release.image.rpartition(":")
        values["backup"]["ports"] = [urlsplit(store.endpoint).port]
        values["networkPolicy"] = {"enabled": PROXIED["networkPolicy.enabled"]}
        nodes = Kubectl().get("nodes")["items"]
        if sum(not node["spec"].get("taints") for node in nodes) < 3:
            values["affinityPreset"] = "soft"
        if sum(int(node["status"]["capacity"]["cpu"]) for node in nodes) < 12:
            values["resources"]["requests"]["cpu"] = "100m"
        if not Kubectl()("get", "customresourcedefinitions", *monitoring.CRDS, "--ignore-not-found"):
            del values["metrics"]
        return values

    def type(self, commands):
        """The output. The fixture makes each namespace, so that it deletes them afterwards."""
        (self._folder / "values.yaml").write_text(json.dumps(self.values))
        script = re.sub(r"(?m)^kubectl create namespace (\S+)\n", self._create, self._renamed(commands))
        output = run(["bash", "-euo", "pipefail", "-c", script], directory=self._folder, timeout_s=2 * COMMAND_S)
        say(f"$ {script}\n{output}")
        return output

    def _create(self, line):
        self._new_namespace(line[1])
        return ""

    def install(self):
        """Helm's notes, and the output of the commands after it."""
        return self.type(printed("install.md", "Install for production", "helm install"))

    def start_program(self, notes):
        """The pod that the notes print. Returns its URL."""
        self.type(printed("install.md", "Let a program in", "create serviceaccount"))
        namespace, text = re.search(r"here in the namespace (\S+);.*?\n\n(.*?)\n\n", notes, re.DOTALL).groups()
        shown, pod = yaml.safe_load(text)["spec"], program("program", self.release, "unused", WRITER)
        pod["spec"] |= shown | {"containers": [pod["spec"]["containers"][0] | shown["containers"][0]]}
        Kubectl(namespace).apply(pod)
        wait_until(lambda: "wrote" in self.shop("logs", "program") or not_yet("no write"), "the program writes", 240)
        return shown["containers"][0]["env"][0]["value"]


@pytest.fixture
def operator(image, store, tmp_path, new_namespace, monkeypatch):
    """With the namespace set, as the install page asks."""
    made = Operator(image, store, tmp_path, new_namespace)
    monkeypatch.setenv("KUBECONFIG", kubeconfig_for(made.release.namespace, tmp_path))
    return made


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


def orders(release, url):
    """The keys that the program has written, or the first three."""
    return in_pod(release, "kvorum", "range", "--url", url, "--limit=3").stdout


def check_own_shell(operator):
    """The commands that fetch the CA and a token."""
    _, *fetch, _ = printed("install.md", "From your own shell", "ca.crt").splitlines()
    ca = operator.type("\n".join([*fetch, "test -s token", "cat ca.crt"]))
    assert ca.strip() == in_pod(operator.release, "cat", "/etc/kvorum-tls/ca.crt").stdout.strip()


@pytest.mark.smoke
def test_manual_leads_from_the_installation_to_a_drill(operator):
    """The program may not write to another subspace, and the copy has its first orders."""
    release = operator.release
    url = operator.start_program(operator.install())
    foreign = "import kvorum; kvorum.connect(input()).set('key', 1)"
    with pytest.raises(CommandError, match="PermissionDenied"):
        operator.shop("exec", "--stdin", "program", "--", "python", "-c", foreign, given=url.replace("/shop?", "/hr?"))
    check_own_shell(operator)
    assert in_pod(release, "kvorum", "check").stdout.endswith("\ngood: 3 voters of 3 members checked\n")

    for _ in range(2):
        assert ".snapshot" in operator.type(printed("backup.md", "On Kubernetes", "create job"))

    operator.type(printed("restore.md", "Run a restore drill", "helm install"))
    copied = orders(operator.drill, url.replace(release.namespace, operator.drill.namespace))
    assert "order" in copied
    assert copied == orders(release, url)


@pytest.mark.smoke
def test_rendered_chart_is_applied_again_with_other_values(operator):
    """The new values change the pods of all jobs and of the servers."""
    operator.type(printed("install.md", "Install for production", "helm install").partition("helm install")[0])
    command = printed("other-tools.md", "`helm template` and `kubectl apply`", "helm template")
    for label in ("first", "second"):
        operator.values |= {"podLabels": {"round": label}, "jobs": {"podLabels": {"round": label}}}
        operator.type(command.replace(" |", " --values values.yaml |"))
        operator.type("kubectl rollout status statefulset kvorum --timeout=5m")
        operator.type(
            "kubectl wait jobs -l app.kubernetes.io/component=certificates --for=condition=complete --timeout=5m"
        )

    assert len(operator.release.kubectl.get("pods", "--selector=round=second,controller-revision-hash")["items"]) == 3
    assert in_pod(operator.release, "kvorum", "check").returncode == 0


def test_one_install_gives_a_cluster_for_production(operator, tmp_path):
    """The runbooks' commands come last, because some of them change the cluster. Many fail for want of a queue."""
    monitoring.needed()
    release, shop = operator.release, operator.shop
    url = operator.start_program(operator.install())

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
