"""The shop of docs/shop, installed as its README says, in namespaces of the scenario."""

from __future__ import annotations

import json
import os
import shutil
from typing import TYPE_CHECKING, Final

import pytest
import yaml

from cluster.commands import Kubectl, not_yet, run, say, wait_until
from cluster.images import build
from cluster.orders import told, violations
from cluster.release import CHART, NAME, READY_S, ROOT, pod_is_ready

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.release import Release

pytestmark = pytest.mark.cluster

SHOP: Final = ROOT / "docs" / "shop"
CUSTOMERS: Final = ("python", "-c", (ROOT / "e2e/cluster/pods/customers.py").read_text(encoding="utf-8"))
URL: Final = "http://shop:8000"
PODS: Final = ("pods", "--selector=app=shop")
SETTINGS: Final = {"SHOP_STOCK": "1000000", "SHOP_ORDERS_PER_MINUTE": "1000000", "SHOP_NIGHT": "* * * * *"}
"""No order is turned away, and a day ends each minute."""

QUEUE: Final = """
import json, kvorum
with kvorum.connect() as db:
    stats = kvorum.Tasks(db).queue("orders").stats()
print(json.dumps({name: getattr(stats, name) for name in ("waiting", "delayed", "running", "dead", "done")}))
"""


@pytest.fixture(scope="session")
def shop_image(tmp_path_factory: pytest.TempPathFactory) -> str:
    """KVORUM_E2E_SHOP_IMAGE, or built from a copy of the tree that has the shop's Dockerfile in its root."""
    if there := os.environ.get("KVORUM_E2E_SHOP_IMAGE"):
        return there
    tree = tmp_path_factory.mktemp("shop")
    for folder in ("client", "service", "docs/shop"):
        shutil.copytree(ROOT / folder, tree / folder)
    for file in ("pyproject.toml", "README.md", "LICENSE", ".dockerignore", "docs/shop/Dockerfile"):
        shutil.copy(ROOT / file, tree)
    build("shop:e2e", tree)
    return "shop:e2e"


def install(release: Release, shop: Kubectl, image: str) -> None:
    """The chart with the shop's values, the shop's manifest with `SETTINGS`, and a pod of customers."""
    repository, _, tag = release.image.rpartition(":")
    run(
        ["helm", "install", NAME, str(CHART), "--namespace", release.namespace, "--values", "-", "--wait",
         "--set-string", f"image.repository={repository},image.tag={tag}"],
        given=(SHOP / "values.yaml").read_text().replace("shop/web", f"{shop.namespace}/web"),
        timeout_s=2 * READY_S,
    )  # fmt: skip
    manifest = (SHOP / "manifest.yaml").read_text().replace("kvorum.kvorum.svc", f"kvorum.{release.namespace}.svc")
    manifest = manifest.replace("kvorum-kvorum-ca", f"kvorum-{release.namespace}-ca").replace("shop:dev", image)
    *others, deployment = yaml.safe_load_all(manifest)
    pod = deployment["spec"]["template"]["spec"]
    web = pod["containers"][0]
    for container in pod["containers"]:
        container["env"] = container["env"] + [{"name": name, "value": value} for name, value in SETTINGS.items()]
    program = {key: web[key] for key in ("name", "image", "securityContext")} | {"args": [*CUSTOMERS, "order", URL]}
    spec = {"restartPolicy": "Never", "securityContext": pod["securityContext"], "containers": [program]}
    customers = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "customers"}, "spec": spec}
    shop.apply(*others, deployment, customers)


def queue(shop: Kubectl) -> dict[str, int]:
    """Counts of the queue of orders."""
    return dict(json.loads(shop("exec", "deployment/shop", "--", "python", "-c", QUEUE)))


def business_goes_on(release: Release, shop: Kubectl) -> None:
    """Wait for all six pods, and then for 100 more orders."""

    def replicas() -> None:
        pods = shop.get(*PODS)["items"]
        if (ready := sum(map(pod_is_ready, pods))) != 3 or len(pods) != 3:
            not_yet(f"{ready} of {len(pods)} are ready")

    def accepted(at_least: int = 0) -> int:
        count = len(told(shop("logs", "customers"), "accepted"))
        return count if count >= at_least else not_yet(f"{count} of {at_least}")

    release.ready(3)
    wait_until(replicas, "the shop has three pods", READY_S, pause_s=1)
    wanted = wait_until(accepted, "the customers have come", READY_S) + 100
    wait_until(lambda: accepted(wanted), "orders are accepted", READY_S, pause_s=1)
    say(f"the queue: {queue(shop)}")


def close(shop: Kubectl) -> int:
    """Send the customers away, and wait for the workers; returns how many jobs they have done."""

    def left() -> str:
        phase = str(shop.get("pod", "customers")["status"]["phase"])
        return not_yet(phase) if phase == "Running" else phase

    def done() -> int:
        jobs = queue(shop)
        return not_yet(str(jobs)) if jobs["waiting"] or jobs["delayed"] or jobs["running"] else jobs["done"]

    shop("exec", "customers", "--", "sh", "-c", "kill -USR1 1")
    assert wait_until(left, "the customers have left", READY_S) == "Succeeded"
    return wait_until(done, "the queue is empty", READY_S, pause_s=2)


def test_every_accepted_order_is_handled_once(
    shop_image: str, release: Release, new_namespace: Callable[[], str]
) -> None:
    """A pod of the shop goes with kvorum's leader; then the whole shop; all of kvorum; and both, without grace."""
    shop = Kubectl(new_namespace())
    install(release, shop, shop_image)
    business_goes_on(release, shop)

    release.delete_pod(release.leader())
    shop("delete", "pod", shop.get(*PODS)["items"][0]["metadata"]["name"], "--wait=false")
    business_goes_on(release, shop)

    say("the whole shop is deleted")
    shop("delete", *PODS, "--wait=false")
    business_goes_on(release, shop)

    release.delete_pod(*release.pods())
    business_goes_on(release, shop)
    restarts = [c["restartCount"] for pod in shop.get(*PODS)["items"] for c in pod["status"]["containerStatuses"]]
    assert restarts == [0] * 6, "the shop outlasts an outage of kvorum"

    # Workers that can't reach kvorum can't give their jobs back, and are killed with them.
    release.kubectl("delete", "pods", *release.pods(), timeout_s=READY_S)
    say("all pods of kvorum are gone; the whole shop is deleted without grace")
    shop("delete", *PODS, "--grace-period=0", "--force")
    business_goes_on(release, shop)

    jobs_done = close(shop)
    log = shop("logs", "customers")
    books = json.loads(shop("exec", "deployment/shop", "--", *CUSTOMERS, "books", URL))
    say(f"{len(told(log, 'accepted'))} orders accepted, {len(told(log, 'repeated'))} requests repeated")
    assert violations(log, books, jobs_done) == []
    assert books["reports"], "no day was closed"
