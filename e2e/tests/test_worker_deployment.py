"""The Deployment of docs/workers.md, on the tasks of ``e2e/errands.py``."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

import pytest
import yaml

from cluster import monitoring
from cluster.commands import not_yet, say, wait_until
from cluster.programs import ACCOUNT, program, user
from cluster.release import READY_S, ROOT

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.commands import Kubectl
    from cluster.release import Release

pytestmark = pytest.mark.cluster

ERRANDS: Final = (ROOT / "e2e" / "errands.py").read_text(encoding="utf-8")
WORKERS: Final = "deployment/shop-worker"
ALERT: Final = "KvorumQueueWithoutWorkers"


def start_workers(home: Kubectl, release: Release, replicas: int) -> None:
    """Command, probes and grace period are those of the page; image and rights those of any program here."""
    page = (ROOT / "docs" / "workers.md").read_text(encoding="utf-8")
    blocks = map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", page, re.DOTALL))
    (deployment,) = (each for each in blocks if each["kind"] == "Deployment")
    pod, ours = deployment["spec"]["template"]["spec"], program("", release, "shop", "")["spec"]
    (worker,) = pod["containers"]
    worker |= {key: ours["containers"][0][key] for key in ("image", "env", "securityContext", "volumeMounts")}
    worker["workingDir"] = "/app"
    worker["resources"]["requests"]["cpu"] = "150m"  # four pods must fit on a small node
    worker["volumeMounts"].append({"name": "tasks", "mountPath": "/app/shop"})
    pod |= {key: ours[key] for key in ("serviceAccountName", "securityContext", "volumes")}
    pod["volumes"].append({"name": "tasks", "configMap": {"name": "tasks"}})
    deployment["spec"]["replicas"] = replicas
    tasks = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tasks"}, "data": {"tasks.py": ERRANDS}}
    home.apply(ACCOUNT, tasks, deployment)
    home("rollout", "status", WORKERS, "--timeout=240s", timeout_s=250)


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
    release.install({"closed": True, "access.users.shop": user(shop, "shop")})
    start_workers(shop, release, 2)
    shop.apply(program("producer", release, "shop", ERRANDS))
    enqueues(shop, 100)

    for _ in range(2):
        say(f"kubectl rollout restart {WORKERS}")
        shop("rollout", "restart", WORKERS)
        shop("rollout", "status", WORKERS, "--timeout=240s", timeout_s=250)
        enqueues(shop, 100)

    assert outcome(shop)["workers"] == 6


def test_alert_fires_for_a_queue_without_workers(release: Release, shop: Kubectl, artifacts: Path) -> None:
    """In a real Prometheus, after the rule's own time, though no worker has ever run. A worker ends it."""
    monitoring.needed()
    given = monitoring.install(release, {"access.users.shop": user(shop, "shop")})
    enqueue = "import kvorum; app = kvorum.Tasks(); app.task(name='blocking')(lambda number: 0).enqueue(1)"

    with monitoring.watch(release, given, artifacts) as prometheus:

        def alert_is(state: str | None) -> None:
            if (alerts := prometheus.alerts()).get(ALERT) != state:
                not_yet(str(alerts))

        shop.apply(ACCOUNT, program("producer", release, "shop", enqueue))
        wait_until(lambda: alert_is("firing"), f"{ALERT} fires", 420, pause_s=2.0)
        (alert,) = (each for each in prometheus.ask("alerts")["alerts"] if each["labels"]["alertname"] == ALERT)
        say(alert["annotations"]["description"])
        assert (
            alert["labels"].items() >= {"namespace": release.namespace, "subspace": "shop", "queue": "default"}.items()
        )

        start_workers(shop, release, 1)
        wait_until(lambda: alert_is(None), f"{ALERT} ends", 120, pause_s=2.0)
