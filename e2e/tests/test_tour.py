"""The commands of docs/kubernetes.md print what the page shows, and the dashboard's queries see what they did."""

import json
import re
import time

import pytest
import yaml

from cluster import monitoring
from cluster.commands import not_yet, run, say, wait_until
from cluster.pages import kubeconfig_for
from cluster.prometheus import legend, substituted, variables_of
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
    monkeypatch.setenv("KUBECONFIG", kubeconfig_for(release.namespace, folder))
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
    panels = {panel["title"]: panel for panel in watched.dashboard["panels"]}
    started = int(time.time())

    def shown_by(title):
        """The values of each line or tile, by its name."""
        assert f"| {title} |" in PAGE
        target, end = panels[title]["targets"][0], int(time.time())
        variables = variables_of(release.namespace, "kvorum", range_s=end - started)
        span = {"start": end if target.get("instant") else started, "end": end, "step": 5}
        found = prometheus.ask("query_range", query=substituted(target["expr"], variables), **span)["result"]
        return {legend(target, series["metric"]): [float(value) for _, value in series["values"]] for series in found}

    def words_of(title):
        words = panels[title]["fieldConfig"]["defaults"]["mappings"][0]["options"]
        return {name: words.get(f"{value:g}", {}).get("text") for name, (value,) in shown_by(title).items()}

    def tiles_show_health():
        tiles = [words_of("Leader"), words_of("Pods"), words_of("Commits")]
        pods = {f"kvorum-{ordinal}": "keeps up" for ordinal in range(3)}
        if tiles != [{release.leader(): "leads"}, pods, {"commits": None}]:  # a rate, and neither idle nor stalled
            not_yet(str(tiles))

    with monitoring.watch(release, watched, artifacts) as prometheus:
        for command, shown in COMMAND.findall("".join(code(PAGE, "console"))):
            printed = run(["bash", "-c", command], directory=clone, timeout_s=330).replace(release.namespace, NAMESPACE)
            say(f"$ {command}\n{printed}")
            assert [line for line in lines(shown) if line not in lines(printed)] == [], command

        wait_until(tiles_show_health, "the dashboard shows the leader, commits and three pods that keep up", 60)
        assert len({term for terms in shown_by("Term per pod").values() for term in terms}) >= 3
        for title in ("Commit index per pod", "Applied index per pod"):
            indexes = shown_by(title)
            assert set(indexes) - {"a pod does not answer"} == {f"kvorum-{ordinal}" for ordinal in range(5)}
            assert indexes["kvorum-0"][-1] - indexes["kvorum-0"][0] > max(map(max, indexes.values())) / 2

    record = re.findall(r"(\d+) writes acknowledged, (\S+) lost", release.kubectl("logs", "writer"))
    assert {lost for _, lost in record} == {"0"}
    assert release.kubectl.get("pod", "writer")["status"]["phase"] == "Running", "a call has failed"
    say(f"{record[-1][0]} writes were acknowledged")
