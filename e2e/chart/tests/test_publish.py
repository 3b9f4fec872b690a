"""`.ci/publish` with a registry on loopback, and the jobs of the workflow that call it."""

import hashlib
import json
import re
import runpy
import socket
import subprocess
import sys

import pytest
import yaml

from cluster.release import ROOT
from kvorum import __version__
from kvorum.testing import find_free_ports
from tests.support.tools import require
from tests.support.waiting import until

SCRIPT = runpy.run_path(str(ROOT / ".ci/publish"))
TAG = f"v{__version__}"
OTHER = "sha256:" + "0" * 64

pytestmark = pytest.mark.xdist_group("publish")  # one registry


def output(*command):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def publish(part, registry, repository="Owner/Kvorum", tag=TAG):
    command = [sys.executable, ROOT / ".ci/publish", part, tag, repository, f"--registry={registry}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def push_image(folder, name, commit):
    """An image without layers; its digest."""
    config = json.dumps({"os": "linux", "config": {"Labels": {SCRIPT["REVISION"]: commit}}}).encode()
    digest = hashlib.sha256(config).hexdigest()
    described = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": f"sha256:{digest}"}
    manifest = {"schemaVersion": 2, "config": described | {"size": len(config)}, "layers": []}
    (folder / digest).write_bytes(config)
    (folder / "manifest.json").write_text(json.dumps(manifest))
    options = ("--dest-tls-verify=false", f"--digestfile={folder}/pushed")
    output("skopeo", "--insecure-policy", "copy", *options, f"dir:{folder}", f"docker://{name}:{__version__}")
    return (folder / "pushed").read_text()


def images(chart, *flags):
    """Those of all containers."""
    lines = output("helm", "template", "kvorum", chart, *flags).splitlines()
    return {line.split()[-1] for line in lines if line.split()[:1] == ["image:"]}


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    require("docker-registry", "skopeo", "helm", "git")
    folder, (port,) = tmp_path_factory.mktemp("registry"), find_free_ports(1)
    storage = {"filesystem": {"rootdirectory": str(folder)}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}
    (folder / "config.yml").write_text(yaml.safe_dump(settings | {"log": {"level": "error"}}))
    with subprocess.Popen(["docker-registry", "serve", folder / "config.yml"], stdout=subprocess.DEVNULL) as server:
        try:
            until(lambda: listens(port), "the registry listens")
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.extended
def test_pushed_chart_needs_no_value_and_a_second_run_replaces_nothing(registry, tmp_path):
    """The owner has capital letters. The first run ended after the image."""
    name = f"{registry}/owner/kvorum"
    assert "push the image" in publish("chart", registry).stderr
    digest = push_image(tmp_path, name, output("git", "-C", ROOT, "rev-parse", "HEAD").strip())

    assert publish("image", registry).stdout == f"name={name}\ndigest={digest}\n"
    first = publish("chart", registry)

    assert first.stdout.startswith(f"name={name}/charts/kvorum\ndigest=sha256:"), first.stderr
    assert images(f"oci://{name}/charts/kvorum", "--plain-http", f"--version={__version__}") == {
        f"{name}:{__version__}@{digest}"
    }
    assert publish("chart", registry).stdout == first.stdout

    push_image(tmp_path, name, "another commit")
    for part in ("image", "chart"):
        assert "release a new version" in publish(part, registry).stderr


@pytest.mark.needs("skopeo")
def test_registry_that_does_not_answer_is_not_taken_for_an_empty_one():
    """Otherwise a second run could replace a release."""
    assert "cannot tell whether" in publish("image", f"127.0.0.1:{find_free_ports(1)[0]}").stderr


@pytest.mark.parametrize(
    ("tag", "registry", "said"),
    [
        ("v0.0.1", "127.0.0.1:1", f"the tag is v0.0.1, but service/kvorum/__init__.py has __version__ = {__version__}"),
        ("v0.0.1-rc.1", "127.0.0.1:1", "the tag is v0.0.1-rc.1, but"),
        ("v0.0.1rc1", "127.0.0.1:1", "such as v1.2.3 or v1.2.3-rc.1"),
        (f"{TAG}+build", "127.0.0.1:1", "is not the tag of a release"),
        ("v0.0.1", "", "--registry needs a host"),
    ],
)
def test_wrong_tag_or_registry_is_refused(tag, registry, said):
    """Before any tool runs."""
    refused = publish("chart", registry, tag=tag)

    assert refused.returncode
    assert said in refused.stderr


def package(folder, digest):
    release = SCRIPT["Release"](__version__, "Owner/kvorum", "registry.example")
    return SCRIPT["package_chart"](release, f"{release.image}:{__version__}@{digest}", folder)


@pytest.fixture(scope="module")
def packaged(tmp_path_factory):
    require("helm")
    return package(tmp_path_factory.mktemp("packaged"), "sha256:" + "1" * 64)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("value", "image"),
    [
        ("image.tag=dev", "registry.example/owner/kvorum:dev"),
        ("image.repository=mine.example/kvorum", f"mine.example/kvorum:{__version__}"),
        ("image.repository=null,image.tag=dev", "registry.example/owner/kvorum:dev"),
        ("image.repository=kvorum", f"kvorum:{__version__}"),
        ("image.registry=mirror.example", f"mirror.example/owner/kvorum:{__version__}"),
        ("image.registry=mine.example,image.repository=a/b", f"mine.example/a/b:{__version__}"),
        (f"image.digest={OTHER}", f"registry.example/owner/kvorum@{OTHER}"),
    ],
)
def test_value_wins_over_the_published_image(packaged, value, image):
    """The published digest belongs to one name and one tag."""
    assert images(packaged, "--set", value) == {image}


def test_reused_values_keep_no_earlier_image(packaged, tmp_path):
    """`--reuse-values` gives the new chart the defaults of the old one."""
    (tmp_path / "old.yaml").write_text(output("helm", "show", "values", packaged))

    found = images(package(tmp_path, OTHER), "--values", tmp_path / "old.yaml")

    assert found == {f"registry.example/owner/kvorum:{__version__}@{OTHER}"}


def test_readme_on_pypi_links_to_the_tag():
    """A picture needs the file itself, not its page."""
    release = SCRIPT["Release"]("1.2.3", "Owner/kvorum", "")
    kept = "[c](https://kind.sigs.k8s.io) [d](#limits)"

    assert SCRIPT["with_absolute_links"](f"[a](docs/a.md#b) ![b](docs/b.png) {kept}", release) == (
        "[a](https://github.com/Owner/kvorum/blob/v1.2.3/docs/a.md#b) "
        f"![b](https://github.com/Owner/kvorum/raw/v1.2.3/docs/b.png) {kept}"
    )


def test_only_jobs_behind_the_variable_and_all_tests_may_write():
    """A job without a condition is skipped with the job that it needs."""
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text(encoding="utf-8"))
    others = dict(workflow["jobs"])
    registry, pypi = others.pop("registry"), others.pop("pypi")

    assert workflow["permissions"] == {"contents": "read"}
    assert [name for name, job in others.items() if "permissions" in job] == []
    assert registry["if"] == "github.ref_type == 'tag' && vars.KVORUM_PUBLISH == github.repository"
    assert set(registry["needs"]) == set(others)
    assert (pypi["needs"], pypi.get("if")) == ("registry", None)


@pytest.mark.parametrize("job", ["release", "registry", "pypi"])
def test_jobs_that_make_a_release_pin_their_actions_by_commit(job):
    """Whoever can move an action's tag could otherwise change what is published."""
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text(encoding="utf-8"))
    actions = [step["uses"] for step in workflow["jobs"][job]["steps"] if "uses" in step]

    assert actions
    assert [action for action in actions if not re.fullmatch(r".+@[0-9a-f]{40}", action)] == []
