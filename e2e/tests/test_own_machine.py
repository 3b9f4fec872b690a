"""What the tests and their commands do to the machine that runs them, and to the clusters that it knows."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import MagicMock

import pytest
import yaml

from cluster.commands import CommandError
from cluster.images import build
from cluster.release import ROOT
from cluster.rendering import needs_helm

CARELESS = """
import os, subprocess

def test_asks_for_a_cluster():
    assert "is a directory" in subprocess.run(["helm", "list"], capture_output=True, text=True).stderr
    assert [name for name in os.environ if name.startswith(("KUBERNETES_", "KVORUM_"))] == ["KVORUM_TEST_SIZE"]
"""


@pytest.fixture
def api_server():
    """Refuses every request, and keeps its path in `asked`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            server.asked.append(self.path)
            self.send_error(403)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.asked = []
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@needs_helm
@pytest.mark.parametrize("named_by", ["HOME", "KUBECONFIG", "HELM_KUBEAPISERVER"])
def test_no_test_reaches_the_users_cluster(named_by, api_server, tmp_path):
    """A command that finds the cluster in the user's shell doesn't find it in a test."""
    host, port = api_server.server_address
    url, file = f"http://{host}:{port}", tmp_path / ".kube" / "config"
    clusters = [{"name": "own", "cluster": {"server": url}}]
    contexts = [{"name": "own", "context": {"cluster": "own"}}]
    file.parent.mkdir()
    file.write_text(json.dumps({"clusters": clusters, "contexts": contexts, "current-context": "own"}))
    shell = {"PATH": os.environ["PATH"], "HOME": str(tmp_path / "empty"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    shell |= {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": str(port), "KUBERNETES_MASTER": url}
    shell |= {"KVORUM_URL": f"kvorum://{host}:{port}", "KVORUM_TEST_SIZE": "1"}
    shell[named_by] = {"HOME": str(tmp_path), "KUBECONFIG": str(file), "HELM_KUBEAPISERVER": url}[named_by]
    shutil.copy(ROOT / "conftest.py", tmp_path)
    (tmp_path / "test_careless.py").write_text(CARELESS)

    subprocess.run([sys.executable, "-m", "pytest", "--basetemp=files"], cwd=tmp_path, env=shell, check=True)
    assert api_server.asked == []

    subprocess.run(["helm", "list"], env=shell, check=False)
    assert api_server.asked


class StandIns:
    """A folder that is first on the PATH, with programs that record their calls and then run a line of shell."""

    def __init__(self, folder):
        self.folder, self.record = folder, folder / "calls"
        self.path = f"{folder}:{os.defpath}"
        self.record.touch()

    def add(self, *names, does=""):
        for name in names:
            file = self.folder / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(f'#!/bin/sh\necho "{file.name} $*" >> "{self.record}"\n{does}\n')
            file.chmod(0o755)

    def calls(self, name):
        return [line.partition(" ")[2] for line in self.record.read_text().splitlines() if line.split()[0] == name]

    def run(self, *command, **variables):
        environment = {"PATH": self.path, **variables}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False)

    def make(self, *arguments, **variables):
        """The project's Makefile, with nothing to install."""
        shutil.copy(ROOT / "Makefile", self.folder)
        return self.run("make", "--silent", "READY=installed", "PYTHON=false", *arguments, **variables)


@pytest.fixture
def programs(tmp_path):
    (tmp_path / ".ci").mkdir()
    for name in ("pyproject.toml", ".ci/requirements-dev.lock", "installed"):
        (tmp_path / name).touch()
    return StandIns(tmp_path)


def installs(programs, *goals):
    """What make has uv install for these goals: "server" or "all", in their order."""
    programs.record.write_text("")
    programs.make("READY=.venv/.ready", *goals)
    calls = [call for call in programs.calls("uv") if ".lock" in call]
    return ["server" if call.endswith(".[server]") else "all" for call in calls]


UV = "echo uv 0.9.0"


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["demo", "demo", "install", "demo"], [["server"], [], ["all"], []]),
        (["install", "demo"], [["all"], []]),
        (["-j2 demo install"], [["all"]]),
    ],
)
def test_demo_and_install_work_in_any_order(programs, commands, expected):
    """The demo's small installation never passes for the whole one."""
    programs.add("uv", does=UV)
    programs.add(".venv/bin/python", ".venv/bin/kvorum")

    assert [installs(programs, *command.split()) for command in commands] == expected


@pytest.mark.parametrize(("goal", "expected"), [("demo", "server"), ("install", "all")])
def test_failed_installation_is_repeated(programs, goal, expected):
    """The user may have interrupted uv, or the network may have failed."""
    programs.add("uv", does=f'{UV}; [ "$1" != pip ]')
    programs.add(".venv/bin/python")

    assert installs(programs, goal) + installs(programs, goal) == [expected, expected]


@pytest.mark.parametrize("goal", ["demo", "install"])
def test_half_built_environment_is_completed(programs, goal):
    """An interrupted uv leaves a Python that is in no environment yet."""
    programs.add("uv", does=f'{UV}; [ "$1" != venv ] || touch .venv/pyvenv.cfg')
    programs.add(".venv/bin/python", does="test -e .venv/pyvenv.cfg")

    assert len(installs(programs, goal, "PYTHON=/my python")) == 1
    assert any(call.endswith("--python /my python .venv") for call in programs.calls("uv"))


def test_wrong_python_is_refused_before_anything_is_installed(programs):
    """The message names the way out."""
    programs.add("uv", does=UV)
    (programs.folder / ".python-version").write_text("3.99\n")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", programs.folder / ".venv"], check=True)

    done = programs.make("READY=.venv/.ready", "install")

    assert done.returncode
    assert "PYTHON=/path/to/python3.99" in done.stderr
    assert not any(call.startswith("pip") for call in programs.calls("uv"))


@pytest.mark.parametrize(("found", "fetches"), [("exit 127", 1), ("echo uv 0.8.24", 1), (UV, 0), ("echo uv 0.10.1", 0)])
def test_uv_is_fetched_once_unless_the_machine_has_one_that_knows_our_python(programs, found, fetches):
    """A shim of pyenv is on the PATH even if it has no program to run. The real pip follows the user's index."""
    programs.add("uv", does=found)
    programs.add("wheel/uv", ".venv/bin/python", ".venv/bin/kvorum")
    programs.add("python3", does=f'PIP_NO_INDEX=1 PIP_FIND_LINKS="{programs.folder}/wheel" "{sys.executable}" "$@"')
    with zipfile.ZipFile(programs.folder / "wheel/uv-1-py3-none-any.whl", "w") as wheel:
        wheel.write(programs.folder / "wheel/uv", "uv-1.data/scripts/uv")
        wheel.writestr("uv-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: uv\nVersion: 1\n")
        wheel.writestr("uv-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("uv-1.dist-info/RECORD", "")

    assert installs(programs, "demo") == ["server"]
    assert sum(" install " in call for call in programs.calls("python3")) == fetches
    assert installs(programs, "install") == ["all"]
    assert not programs.calls("python3")


def test_python_without_pip_gets_one_line_of_advice(programs):
    """Debian installs its Python without pip."""
    programs.add("uv", does="exit 127")
    programs.add("python3", does=f'"{sys.executable}" -I -S "$@"')

    advice, _ = programs.make("READY=.venv/.ready", "install").stderr.splitlines()

    assert advice.startswith("this needs uv or pip")


def test_make_test_runs_no_scenario(programs):
    """Not even if the shell has the variable that asks for them."""
    programs.add(".venv/bin/pytest", does='echo "${KVORUM_E2E-unset}"')

    assert [programs.make(target, KVORUM_E2E="1").stdout for target in ("test", "e2e")] == ["unset\n", "1\n"]


@pytest.mark.parametrize(("create", "scenarios"), [(0, 0), (0, 1), (1, 0)])
def test_e2e_kind_deletes_only_the_cluster_that_it_has_made(create, scenarios, programs):
    """Whatever the scenarios' exit code. It takes neither the name in e2e/kind.yaml nor the user's file."""
    programs.add("docker", "kubectl", "helm")
    programs.add("kind", does=f'echo "$KUBECONFIG"; [ "$1" != create ] || exit {create}')
    programs.add(".venv/bin/pytest", does=f'echo "$KUBECONFIG"; exit {scenarios}')

    done = programs.make("e2e-kind", KUBECONFIG="own", TMPDIR=str(programs.folder))

    made, *later = programs.calls("kind")
    name = made.split()[3]
    assert later == ([] if create else [f"delete cluster --name {name}"])
    assert f"name: {name}\n" not in (ROOT / "e2e/kind.yaml").read_text()
    assert bool(done.returncode) == bool(create or scenarios)
    (file,) = set(done.stdout.split())
    assert file != "own"
    assert not (programs.folder / file).exists()


KIND = """case "$1 $2" in
"version ") echo kind v0.30.0 go1.24.6 linux/amd64;;
"get clusters") echo kvorum-tour-2; [ ! -e container ] || echo kvorum-tour;;
"get kubeconfig") echo tour;;
"create cluster") echo first > container;;
"delete cluster") rm container;;
esac"""
REACHED = 'echo "reached $(cat "$KUBECONFIG")$HELM_KUBEAPISERVER$KUBERNETES_MASTER" >> calls'


@pytest.fixture
def tour(programs):
    """The script and its page. The file `container` is the kind cluster, and holds its id."""
    shutil.copytree(ROOT / "docs/tour", programs.folder / "docs/tour")
    shutil.copy(ROOT / "docs/kubernetes.md", programs.folder / "docs")
    programs.add("kind", does=KIND)
    programs.add("docker", does="case $1 in container) cat container;; port) echo 127.0.0.1:4321;; esac")
    programs.add("kubectl", does=f"{REACHED}; echo consistency, 0 lost")
    programs.add("helm", does=f'[ "$1" = version ] || {REACHED}; echo v4.2.10+g1 good:')
    return programs


def test_tour_runs_twice_and_only_on_its_own_cluster(tour):
    """Wherever the user's shell points, and even if the tour's kubeconfig was switched in between."""
    own = tour.folder / "own"
    own.write_text("production")
    for _ in range(2):
        done = tour.make("tour", KUBECONFIG=str(own), HELM_KUBEAPISERVER="own", KUBERNETES_MASTER="own")
        assert "http://127.0.0.1:4321/d/kvorum?" in done.stdout.splitlines()[-1], done.stderr
        shutil.copy(own, tour.folder / "build/tour/kubeconfig")

    assert set(tour.calls("reached")) == {"tour"}
    assert own.read_text() == "production"
    assert sum(call.startswith("install kvorum") for call in tour.calls("helm")) == 2
    assert [tour.make("tour-delete").returncode for _ in range(2)] == [0, 0]
    assert [call.split()[0] for call in tour.calls("kind") if " cluster " in call] == ["create", "delete"]


@pytest.mark.parametrize("ran_before", [False, True])
def test_tour_refuses_another_cluster_of_its_name(ran_before, tour):
    """Also if that cluster has replaced the tour's own."""
    if ran_before:
        tour.make("tour")
    (tour.folder / "container").write_text("second")
    tour.record.write_text("")

    for target in ("tour", "tour-delete"):
        assert "no record of creating it" in tour.make(target).stderr
    assert set(tour.calls("kind")) == {"version", "get clusters"}
    assert tour.calls("reached") == []


@pytest.mark.parametrize(
    ("tool", "does", "message"),
    [
        ("docker", "exit 1", "Start Docker"),
        ("kind", "echo kind v0.24.0 go1.22.6", "kind 0.25 or newer"),
        ("helm", "echo v3.9.4+g1", "Helm 3.14 or newer"),
        ("helm", "echo v4.2.1+g1", "Use another version"),
    ],
)
def test_tour_checks_its_tools_first(tool, does, message, tour):
    """Nothing is created with a tool that would fail minutes later."""
    tour.add(tool, does=does)

    assert message in tour.make("tour").stderr
    assert set(tour.calls("kind")) <= {"version"}


def test_tour_names_all_missing_tools(tour):
    """The PATH has none of the machine's own."""
    for name in ("bash", "dirname"):
        (tour.folder / name).symlink_to(shutil.which(name))
    for name in ("kind", "helm"):
        (tour.folder / name).unlink()

    assert "first: kind helm " in tour.run("docs/tour/run", PATH=str(tour.folder)).stderr


def test_tour_fails_if_a_write_is_lost(tour):
    """A failed command of the page ends the tour."""
    tour.add("kubectl", does="echo consistency, 10 lost")

    done = tour.make("tour")

    assert done.returncode
    assert "logs writer" in done.stdout.splitlines()[-1]


def test_tour_writer_exits_at_a_lost_write(monkeypatch, capsys):
    """The last command follows the writer's log until a line says "0 lost", and would wait for ever."""
    _, pod = yaml.safe_load_all((ROOT / "docs/tour/writer.yaml").read_text())
    kvorum = MagicMock()
    kvorum.connect().__enter__().increment.side_effect = [1, 1, 2]
    monkeypatch.setitem(sys.modules, "kvorum", kvorum)

    with pytest.raises(SystemExit, match="1"):
        exec(pod["spec"]["containers"][0]["command"][-1], {})

    assert capsys.readouterr().out.splitlines()[-1] == "2 writes acknowledged, 1 lost"


def test_image_goes_to_the_cluster_of_the_current_context(programs, monkeypatch):
    """If kind didn't make that cluster, nothing is built until a command for it is named."""
    monkeypatch.setenv("PATH", programs.path)
    for name in ("KVORUM_E2E_BUILD", "KVORUM_E2E_LOAD"):
        monkeypatch.delenv(name, raising=False)
    programs.add("docker", "kind", "push")
    programs.add("kubectl", does="echo kind-kind-of-mine")
    build("a:1", programs.folder)

    programs.add("kubectl", does="echo production")
    with pytest.raises(CommandError, match="production .* KVORUM_E2E_LOAD"):
        build("b:1", programs.folder)
    monkeypatch.setenv("KVORUM_E2E_LOAD", "push {image}")
    build("c:1", programs.folder)

    assert programs.calls("docker") == ["build --tag a:1 .", "build --tag c:1 ."]
    assert programs.calls("kind") == ["load docker-image --name kind-of-mine a:1"]
    assert programs.calls("push") == ["c:1"]


@pytest.mark.parametrize(("found", "used"), [("v3.12.0", "v4.2.0"), ("v4.2.1", "v4.2.0"), ("v4.2.10", "v4.2.10")])
def test_ci_uses_a_fitting_helm(found, used, programs):
    """It installs one, once, if the machine's doesn't fit; and the machine's Python stays the first."""
    programs.add("actionlint", "weed", "uv", "python3.14", "python3")
    programs.add("helm", does=f"echo {found}+g1")
    programs.add("conda/helm", "conda/python3", does="echo v4.2.0+g1")
    programs.add("micromamba", does="mkdir -p build/tools/bin; cp conda/* build/tools/bin")

    for _ in range(2):
        done = programs.run("bash", "-euc", f'. "{ROOT}/.ci/tools"; helm version; command -v python3')
        assert done.stdout.splitlines()[-2:] == [f"{used}+g1", str(programs.folder / "python3")]

    assert len(programs.calls("micromamba")) == (found != used)
