"""A plain Thrift client works as the manual says: with the chart's defaults, and with raftos and aiorocksdb."""

import os

import pytest

from cluster.commands import CommandError, not_yet, wait_until
from cluster.images import build
from cluster.pages import follow, kubeconfig_for
from cluster.release import READY_S, ROOT, Release
from tests.support.markdown import code

pytestmark = [pytest.mark.cluster, pytest.mark.usefixtures("default_namespace")]

TARGET = "raftos-aiorocksdb"
IMAGE = f"kvorum:{TARGET}"


@pytest.fixture
def profile():
    """The pod of `kubectl run` does not meet the restricted standard."""
    return "unlabelled"


@pytest.fixture
def default_namespace(namespace, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", kubeconfig_for(namespace, tmp_path))


@pytest.fixture
def raftos_image():
    if there := os.environ.get("KVORUM_E2E_RAFTOS_IMAGE"):
        return there
    build(IMAGE, ROOT, "--target", TARGET)
    return IMAGE


def page(name):
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def get_set(release, *arguments):
    """Run the example in the pod that the pages start."""
    command = ["python", "-", "kvorum:9090", *arguments]
    return release.kubectl("exec", "-i", "client", "--", *command, given=page("thrift/get_set.py"))


def test_plain_client_gets_only_its_prefix_of_the_default_cluster(release):
    """The refusal of another key says how to grant it."""
    release.install({"closed": True})  # the chart's default, which other scenarios turn off

    follow(page("thrift.md").partition("## On Kubernetes")[2].replace("kvorum:dev", release.image))

    with pytest.raises(CommandError, match=r"--prefix PREFIX.*anonymous"):
        get_set(release, "prices/1", "3")


@pytest.mark.timeout(2400)
def test_raftos_and_aiorocksdb_outlive_their_leader_and_say_that_they_cannot_scale(namespace, raftos_image):
    """The page's commands print what it shows. The value also outlives a scale-up that is taken back."""
    release, text = Release(namespace, raftos_image), page("operations/raftos.md")
    if raftos_image != IMAGE:
        repository, _, tag = raftos_image.rpartition(":")
        text = text.replace(IMAGE, raftos_image)
        text = text.replace(" --wait\n", f" --wait --set-string image.repository={repository},image.tag={tag}\n")
    until_the_write, _, from_the_deletion = text.partition("## 4. Delete the leader")
    (event,) = code(text, "text")

    def event_is_shown():
        if event.strip() not in release.kubectl("describe", "statefulset", "kvorum"):
            not_yet("no such Event")

    follow(until_the_write)
    release.ready(3)
    term = release.view("kvorum-0").term
    follow(from_the_deletion)
    assert release.view("kvorum-0").term > term

    release.scale(4)
    wait_until(event_is_shown, event, READY_S)
    release.scale(3)
    release.ready(3)
    assert get_set(release, "orders/1") == "tea\n"
    assert release.restarts() == 0
