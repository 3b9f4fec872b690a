"""These tests need Celery, so `make celery` runs them, in an environment of its own."""

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import textwrap

import psutil
import pytest
from celery import Celery

from kvorum.testing import LocalCluster, Process, wait_for
from kvorum_client._sharing.databases import _databases
from tests.support.forked_nodes import forked_nodes

__all__ = ["forked_nodes"]

JOBS = """\
import ctypes, json, os, pathlib, time
from celery import Celery, signals

HERE = pathlib.Path(__file__).parent
app = Celery("jobs")
app.conf.update(json.loads((HERE / "settings.json").read_text()))

def note(text):
    with open(HERE / "notes", "a") as notes:
        notes.write(f"{text}\\n")

@signals.worker_ready.connect
def ready(sender, **_):
    note(f"ready {sender.hostname}")

@app.task
def add(x, y):
    return x + y

@app.task
def total(values):
    return sum(values)

@app.task
def mark(name):
    note(f"begin {name}")
    return name

@app.task(acks_late=True)
def held(name):
    note(f"begin {name}")
    while not (HERE / f"released-{name}").exists():
        time.sleep(0.02)
    note(f"end {name}")
    return name
"""


class Worker(Process):
    """A command of Celery. `kill` and `pause` reach its main process alone."""

    detached = True
    name = ""

    def kill_all(self):
        """Kill it with all its descendants, as the end of a container does."""
        if self.process is None:
            return
        with contextlib.suppress(psutil.NoSuchProcess):
            for child in psutil.Process(self.pid).children(recursive=True) if self.running else ():
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.kill()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.wait()


class Site:
    """The application `jobs` in a directory, with its workers. `source` adds tasks to those of JOBS."""

    def __init__(self, directory, url, source="", **settings):
        self.directory, self.url, self.processes = directory, url, []
        settings = {"broker_url": url, "result_backend": url, "broker_connection_retry_on_startup": True} | settings
        directory.mkdir()
        (directory / "jobs.py").write_text(JOBS + textwrap.dedent(source))
        (directory / "settings.json").write_text(json.dumps(settings))
        (directory / "notes").touch()
        self.app = Celery("caller", set_as_current=False)
        """For calls from the test's own process. It knows the tasks by their names alone."""
        self.app.conf.update(settings)

    def task(self, name, *arguments, **options):
        """A signature: `site.task("add", 1, 2).delay().get(60)`."""
        return self.app.signature(f"jobs.{name}", args=arguments, **options)

    def start(self, *arguments, environment=None):
        """Start `celery -A jobs ARGUMENTS`."""
        output = self.directory / f"{len(self.processes)}.out"
        process = Worker([sys.executable, "-m", "celery", "-A", "jobs"], arguments, output)
        process.cwd, process.environment = self.directory, {"C_FORCE_ROOT": "1"} | (environment or {})
        self.processes.append(process)
        process.start()
        return process

    def worker(self, pool="solo", *options, concurrency=2, mingle=False, wait=True, environment=None):
        """Start a worker, and wait until it is ready. Mingling takes a second."""
        name = f"w{len(self.processes)}@test"
        options += () if mingle else ("--without-mingle",)
        arguments = "worker", "-n", name, "-P", pool, "-c", str(concurrency), "-l", "info", *options
        worker = self.start(*arguments, environment=environment)
        worker.name = name
        if wait:
            wait_for(lambda: name in self.notes("ready"), "ready worker", [worker])
        return worker

    def run(self, *arguments, environment=None):
        """Run `python ARGUMENTS` in the directory, to its end. Its `stdout` has both outputs."""
        return subprocess.run(
            [sys.executable, *arguments], cwd=self.directory, env=os.environ | (environment or {}), text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120, check=False,
        )  # fmt: skip

    def notes(self, kind):
        """What follows `kind` in the lines that tasks have noted, in their order."""
        lines = (self.directory / "notes").read_text().splitlines()
        return [line.removeprefix(f"{kind} ") for line in lines if line.startswith(f"{kind} ")]

    def release(self, name):
        """Let the task `held(name)` end."""
        (self.directory / f"released-{name}").touch()

    def until(self, look, what="change", timeout_s=60):
        """Wait for a true value while a process of the site runs. A failure shows the end of their output."""
        try:
            return wait_for(look, what, self.processes, timeout_s)
        except RuntimeError:  # all have ended, perhaps since the latest look
            if found := look():
                return found
            raise

    def close(self):
        for process in self.processes:
            process.kill_all()
            print(f"--- {process.output}\n{process.tail()}")  # pytest shows it after a failure
        self.app.close()


@contextlib.contextmanager
def running(directory, size):
    with LocalCluster(directory, size=size) as nodes:
        nodes.start()
        nodes.leader()
        yield nodes
        for url in [url for url in _databases if nodes.endpoints[0] in (url or "")]:
            _databases.pop(url).close()


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    """A `LocalCluster` of one node. All tests share it, so none may stop it."""
    with running(tmp_path_factory.mktemp("node"), 1) as nodes:
        yield nodes


@pytest.fixture
def own_node(tmp_path):
    """A `LocalCluster` of one node, which the test may stop."""
    with running(tmp_path / "node", 1) as nodes:
        yield nodes


@pytest.fixture
def cluster(tmp_path):
    """A `LocalCluster` of three nodes, which the test may stop."""
    with running(tmp_path / "cluster", 3) as nodes:
        yield nodes


@pytest.fixture
def url(node):
    """An empty subspace of the shared node."""
    return f"{node.url}/{secrets.token_hex(4)}?timeout=60"


@pytest.fixture
def make_site(tmp_path):
    """`make_site(url, source="", **settings)` makes a `Site`. Its processes end with the test."""
    with contextlib.ExitStack() as sites:
        yield lambda *arguments, **settings: sites.enter_context(
            contextlib.closing(Site(tmp_path / f"site-{secrets.token_hex(4)}", *arguments, **settings))
        )


@pytest.fixture
def site(url, make_site):
    """A `Site` on the shared node."""
    return make_site(url)
