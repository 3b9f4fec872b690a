"""The commands of docs/kubernetes.md print what the page shows, and the dashboard's queries see what they did."""

import json
import os
import re
import time
from pathlib import Path

import pytest
import yaml

from cluster import monitoring
from cluster.commands import not_yet, run, say, wait_until
from cluster.prometheus import substituted
from cluster.release import CHART, ROOT
from tests.support.markdown import code
from tests.support.reader import COMMAND

pytestmark = pytest.mark.cluster

NAMESPACE = "kvorum-tour"
PAGE = (ROOT / "docs/kubernetes.md").read_text(encoding="utf-8")
VARIES = re.compile(
    r"""
    ^[┏┡│└].* | (?<=kvorum-)\d | (?<=node\ )\d | (?<=term\ )\d+ | ^\d\d+(?=\ writes) | \d+\.\d+\.\d+
    | (?<=version\ )\d+ | ^fault\ tolerance.*  # depend on the release, and on the machines
    | \ from\ \S+\ namespace$  # only newer versions of kubectl print this
    """,
    re.VERBOSE,
)


def lines(text):
    """Without what varies from run to run."""
    return [" ".join(VARIES.sub("", line).split()) for line in text.splitlines() if line != "..."]


@pytest.fixture
def clone(release, tmp_path_factory, monkeypatch):
    """What step 1 leaves, but with the scenario's namespace and image."""
    folder = tmp_path_factory.mktemp("clone")
    (folder / "docs/tour").mkdir(parents=True)
    (folder / "helm").mkdir()
    (folder / "helm/kvorum").symlink_to(CHART)
    for name in ("docs/tour/values.yaml", "docs/tour/writer.yaml"):
        text = (ROOT / name).read_text().replace(NAMESPACE, release.namespace)
        (folder / name).write_text(text.replace("kvorum:tour", release.image))
    # kubectl takes a context from the first file that has it, so the user's file stays as it is.
    config = json.loads(run(["kubectl", "config", "view", "--minify", "--output=json"]))
    config["contexts"][0]["context"]["namespace"] = release.namespace
    (folder / "context").write_text(json.dumps(config | {"clusters": [], "users": []}))
    monkeypatch.setenv(
        "KUBECONFIG", f"{folder / 'context'}:{os.environ.get('KUBECONFIG', Path.home() / '.kube/config')}"
    )
    return folder


@pytest.fixture
def watched(release, clone):
    """What the tour's values ask Prometheus to do. The values are adapted to a Prometheus outside the cluster."""
    monitoring.needed()
    file = clone / "docs/tour/values.yaml"
    values = yaml.safe_load(file.read_text()) | {"networkPolicy": {"enabled": False}}
    rendered = {each["kind"]: each for each in yaml.safe_load_all(release.template(values)) if each}
    values["image"]["repository"], _, values["image"]["tag"] = release.image.rpartition(":")
    if not release.kubectl("get", "customresourcedefinitions", *monitoring.CRDS, "--ignore-not-found"):
        del values["metrics"]
    file.write_text(json.dumps(values))
    dashboard = json.loads(rendered["ConfigMap"]["data"]["kvorum.json"])
    return monitoring.Monitoring(rendered["ServiceMonitor"]["spec"], rendered["PrometheusRule"]["spec"], dashboard)


@pytest.mark.timeout(1800)
def test_tour_prints_what_its_page_shows_and_loses_no_write(release, clone, watched, artifacts):
    """The page's own writer records the acknowledgements. Step 7 is checked in Prometheus, without Grafana."""
    variables = {"$namespace": release.namespace, "$job": "kvorum", "$pod": ".+"}
    panels = {panel["title"]: panel for panel in watched.dashboard["panels"]}
    started = time.time()

    def graph(title):
        assert f"| {title} |" in PAGE
        query = substituted(panels[title]["targets"][0]["expr"], variables)
        points = {}
        for series in prometheus.ask("query_range", query=query, start=started, end=time.time(), step=1)["result"]:
            points.setdefault(series["metric"].get("pod"), []).extend(series["values"])
        return {pod: [float(value) for _, value in sorted(values)] for pod, values in points.items()}

    def shows_the_leader():
        query = substituted(panels["Leader"]["targets"][0]["expr"], variables)
        tiles = prometheus.ask("query", query=query)["result"]
        if [tile["metric"].get("pod") for tile in tiles if tile["value"][1] == "1"] != [release.leader()]:
            not_yet(str(tiles))

    with monitoring.watch(release, watched, artifacts) as prometheus:
        for command, shown in COMMAND.findall("".join(code(PAGE, "console"))):
            printed = run(["bash", "-c", command], directory=clone, timeout_s=330).replace(release.namespace, NAMESPACE)
            say(f"$ {command}\n{printed}")
            assert [line for line in lines(shown) if line not in lines(printed)] == [], command

        wait_until(shows_the_leader, "the dashboard shows the leader", 60)
        assert len({term for terms in graph("Term per pod").values() for term in terms}) >= 3
        for title in ("Commit index per pod", "Applied index per pod"):
            indexes = graph(title)
            assert sorted(indexes) == [f"kvorum-{ordinal}" for ordinal in range(5)]
            assert indexes["kvorum-0"][-1] > indexes["kvorum-0"][0]

    record = re.findall(r"(\d+) writes acknowledged, (\S+) lost", release.kubectl("logs", "writer"))
    assert {lost for _, lost in record} == {"0"}
    assert release.kubectl.get("pod", "writer")["status"]["phase"] == "Running", "a call has failed"
    say(f"{record[-1][0]} writes were acknowledged")
