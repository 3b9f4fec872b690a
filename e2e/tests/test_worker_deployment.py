"""The Deployment of docs/workers.md, on the tasks of ``e2e/cluster/pods/errands.py``."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

import pytest

from cluster import monitoring
from cluster.commands import not_yet, say, wait_until
from cluster.programs import ACCOUNT, program, worker_examples
from cluster.release import READY_S, ROOT

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.commands import Kubectl
    from cluster.release import Release

pytestmark = pytest.mark.cluster

ERRANDS: Final = (ROOT / "e2e/cluster/pods/errands.py").read_text(encoding="utf-8")
WORKERS: Final = "deployment/shop-worker"
ALERT: Final = "KvorumQueueWithoutWorkers"
NAMES_IN_METRICS: Final = {"config.http.queue_names": "always"}
"""The chart's default with its network policy, which `monitoring.install` turns off."""


def start_workers(home: Kubectl, release: Release, replicas: int) -> None:
    """Apply the page's objects. Only the program is ours: the image, with the tasks mounted into it."""
    page = worker_examples(release.namespace, home.namespace)
    deployment = page["Deployment"]
    pod = deployment["spec"]["template"]["spec"]
    (worker,) = pod["containers"]
    worker |= {"image": release.image, "imagePullPolicy": "IfNotPresent", "workingDir": "/app"}
    worker["resources"]["requests"]["cpu"] = "150m"  # four pods must fit on a small node
    worker["volumeMounts"].append({"name": "tasks", "mountPath": "/app/shop"})
    pod["volumes"].append({"name": "tasks", "configMap": {"name": "tasks"}})
    deployment["spec"]["replicas"] = replicas
    tasks = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tasks"}, "data": {"tasks.py": ERRANDS}}
    home.apply(page["ServiceAccount"], tasks, deployment)
    home("rollout", "status", WORKERS, "--timeout=240s", timeout_s=250)


def values(home: Kubectl, release: Release) -> dict[str, object]:
    """Those of the page. ``closed`` is the chart's default, which `Release.install` would turn off."""
    return {
        "closed": True,
        "access.users": worker_examples(release.namespace, home.namespace)["values"]["access"]["users"],
    }


def start_producer(home: Kubectl, release: Release, source: str) -> None:
    """With the ServiceAccount that the page names for producers."""
    pod = program("producer", release, "shop", source)
    pod["spec"]["serviceAccountName"] = "web"
    home.apply(ACCOUNT | {"metadata": {"name": "web"}}, pod)


def enqueues(home: Kubectl, more: int) -> None:
    """Wait for so many further jobs."""

    def jobs(at_least: int = 1) -> int:
        last = home("logs", "producer", "--tail=1").strip()
        return int(last) if last.isdigit() and int(last) >= at_least else not_yet(last)

    wanted = wait_until(jobs, "the producer runs", READY_S) + more
    wait_until(lambda: jobs(wanted), f"{wanted} jobs are enqueued", READY_S, pause_s=2.0)


def outcome(home: Kubectl) -> dict[str, Any]:
    """Stop the producer. Every job must have ended well at its first attempt."""

    def ended() -> str:
        phase = str(home.get("pod", "producer")["status"]["phase"])
        return not_yet(phase) if phase == "Running" else phase

    home("exec", "producer", "--", "sh", "-c", "kill -USR1 1")
    assert wait_until(ended, "all results are there", READY_S) == "Succeeded", home("logs", "producer", "--tail=20")
    seen = dict(json.loads(home("logs", "producer").splitlines()[-1]))
    jobs = len(seen["results"])
    say(f"{jobs} jobs on {seen['workers']} workers: {seen['queue']}")
    assert seen["results"] == [2 * number for number in range(jobs)]
    assert (seen["attempts"], seen["written"]) == ([1], jobs // 3)
    assert (seen["queue"]["done"], seen["queue"]["failures"]) == (jobs, 0)
    return seen


def test_rollout_of_workers_fails_no_task(release: Release, shop: Kubectl) -> None:
    """Two workers are replaced twice, while blocking, async and transactional jobs run."""
    release.install(values(shop, release))
    start_workers(shop, release, 2)
    start_producer(shop, release, ERRANDS)
    enqueues(shop, 100)

    for _ in range(2):
        say(f"kubectl rollout restart {WORKERS}")
        shop("rollout", "restart", WORKERS)
        shop("rollout", "status", WORKERS, "--timeout=240s", timeout_s=250)
        enqueues(shop, 100)

    assert outcome(shop)["workers"] == 6


def test_alert_fires_for_a_queue_without_workers(release: Release, shop: Kubectl, artifacts: Path) -> None:
    """In a real Prometheus, after the rule's own time, though no worker has ever run. KEDA's query counts the job."""
    monitoring.needed()
    given = monitoring.install(release, values(shop, release) | NAMES_IN_METRICS)
    enqueue = "import kvorum; app = kvorum.Tasks(); app.task(name='blocking')(lambda number: 0).enqueue(1)"

    with monitoring.watch(release, given, artifacts) as prometheus:

        def alert_is(state: str | None) -> None:
            if (alerts := prometheus.alerts()).get(ALERT) != state:
                not_yet(str(alerts))

        start_producer(shop, release, enqueue)
        wait_until(lambda: alert_is("firing"), f"{ALERT} fires", 420, pause_s=2.0)
        (alert,) = (each for each in prometheus.ask("alerts")["alerts"] if each["labels"]["alertname"] == ALERT)
        say(alert["annotations"]["description"])
        assert (
            alert["labels"].items() >= {"namespace": release.namespace, "subspace": "shop", "queue": "default"}.items()
        )
        (trigger,) = worker_examples(release.namespace, shop.namespace)["ScaledObject"]["spec"]["triggers"]
        assert prometheus.query(trigger["metadata"]["query"]) == [1]

        start_workers(shop, release, 1)
        wait_until(lambda: alert_is(None), f"{ALERT} ends", 120, pause_s=2.0)
