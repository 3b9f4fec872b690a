"""A cluster to break: whether there is one, the image on it, and a namespace of its own for every scenario."""

from __future__ import annotations

import os
import shutil
import socket
import uuid
from typing import TYPE_CHECKING

import pytest

from cluster.commands import CommandError, Kubectl, say
from cluster.diagnostics import collect
from cluster.faults import Faults
from cluster.images import build
from cluster.release import ROOT, Release
from cluster.teardown import delete_namespaces
from cluster.writers import Writers
from tests.support.object_store import Weed
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

IMAGE = "kvorum:e2e"
SCENARIO_S = 900
"""Time limit of a scenario that names none."""

PROFILES = {"restricted": {"pod-security.kubernetes.io/enforce": "restricted"}, "unlabelled": {}}


def require_cluster() -> None:
    """End a run that asks for scenarios and cannot have them: skipped, they would look like a success."""
    for program in ("kubectl", "helm"):
        if shutil.which(program) is None:
            pytest.exit(f"{program} is not on PATH", 1)
    try:
        Kubectl()("get", "--raw", "/readyz", "--request-timeout", "30s", timeout_s=40)
    except CommandError as problem:
        pytest.exit(f"no Kubernetes cluster answers (KUBECONFIG says which one is asked): {problem}", 1)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip the scenarios unless they are asked for; give each its time limit."""
    scenarios = [item for item in items if item.get_closest_marker("cluster")]
    asked = os.environ.get("KVORUM_E2E") == "1"
    if scenarios and asked:
        require_cluster()
    for item in scenarios:
        if not asked:
            reason = "scenarios break things on a cluster; make e2e runs them"
            item.add_marker(pytest.mark.skipif(not asked, reason=reason), append=False)  # before a scenario's own
        elif item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(SCENARIO_S))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Leave a mark on a scenario that failed, for the fixture that collects what may explain it."""
    report = yield
    if report.failed and report.when in ("setup", "call"):
        item.stash[FAILED] = True
    return report


FAILED = pytest.StashKey[bool]()


@pytest.fixture(scope="session")
def image() -> str:
    """The image under test, known to the nodes: KVORUM_E2E_IMAGE, or built and loaded by commands."""
    if there := os.environ.get("KVORUM_E2E_IMAGE"):
        return there
    build(IMAGE, ROOT)
    return IMAGE


@pytest.fixture
def artifacts(tmp_path: Path) -> Path:
    """Where outputs of one scenario are kept: below KVORUM_E2E_ARTIFACTS, or where pytest keeps its last three runs."""
    return tmp_path


@pytest.fixture
def profile() -> str:
    """Which Pod Security standard the namespace enforces; scenarios may parametrise it."""
    return "restricted"


@pytest.fixture
def new_namespace(request: pytest.FixtureRequest, artifacts: Path, profile: str) -> Iterator[Callable[..., str]]:
    """Make namespaces, which are deleted with everything in them; after a failure their story is kept first."""
    names: list[str] = []

    def make(name: str = "") -> str:
        name = name or f"kvorum-e2e-{uuid.uuid4().hex[:8]}"
        labels = {"app.kubernetes.io/part-of": "kvorum-e2e", **PROFILES[profile]}
        Kubectl().apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
        say(f"namespace {name}")
        names.append(name)
        return name

    yield make
    if request.node.stash.get(FAILED, False):
        kept = os.environ.get("KVORUM_E2E_ARTIFACTS")
        for name in names:
            collect(Kubectl(name), (ROOT / kept / request.node.name if kept else artifacts) / name)
    delete_namespaces(names)


@pytest.fixture
def namespace(new_namespace: Callable[[], str]) -> str:
    """The namespace of the chart."""
    return new_namespace()


@pytest.fixture
def release(namespace: str, image: str) -> Release:
    """The chart, not installed yet."""
    return Release(namespace, image)


@pytest.fixture
def writers(release: Release, artifacts: Path) -> Callable[..., Writers]:
    """Start writers: ``writers(timeout_s=..., node=...)``."""

    def start(**options: object) -> Writers:
        begun = Writers(release, artifacts, **options)
        begun.start()
        return begun

    return start


@pytest.fixture
def faults() -> Faults:
    """Faults beyond what kubectl can do."""
    return Faults()


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Weed]:
    """An object store on this machine, at the address by which it talks to the cluster's nodes."""
    require("weed")
    addresses = Kubectl().get("nodes")["items"][0]["status"]["addresses"]
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((next(each["address"] for each in addresses if each["type"] == "InternalIP"), 9))  # sends nothing
        own = probe.getsockname()[0]
    weed = Weed(tmp_path / "store", own)
    try:
        weed.serve()
        yield weed
    finally:
        weed.kill()


@pytest.fixture
def shop(new_namespace: Callable[[], str]) -> Kubectl:
    """The namespace of a program."""
    return Kubectl(new_namespace())
