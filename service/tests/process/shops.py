"""A program `shop.py` with real workers. Import the fixtures `url` and `shop`."""

from __future__ import annotations

import json
import os
import sys
import textwrap
from types import SimpleNamespace

import pytest

import kvorum
from kvorum.testing import wait_for
from tests.support.fork_server import KVORUM, spawn

WAIT_S = 60
HEAD = "import asyncio, atexit, logging, os, pathlib, random, threading, time, kvorum\napp = kvorum.Tasks()\n"


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    url = f"file:{tmp_path_factory.mktemp('tasks')}"
    with kvorum.connect(url) as db:
        db.set("opened", True)
        yield url, db


def until(look):
    return wait_for(look, "such state", [SimpleNamespace(running=True, output="", tail=str)], WAIT_S)


class Shop:
    """A program `shop.py`, and its workers on a queue of their own."""

    def __init__(self, url, db, folder):
        self.folder, self.db, self.workers = folder, db, []
        self.environment = os.environ | {"KVORUM_URL": url, "QUEUE": folder.name}

    def write(self, *parts):
        (self.folder / "shop.py").write_text(HEAD + "".join(map(textwrap.dedent, parts)))

    def start(self, *options, command=KVORUM):
        return self.run(*command, "worker", "shop:app", "-q", self.folder.name, "-c", "1", "--lease", "2m", *options)

    def run(self, *command):
        with (self.folder / "output").open("ab") as output:
            self.workers.append(spawn(command, env=self.environment, cwd=self.folder, stdout=output, stderr=output))
        return self.workers[-1]

    def stop(self):
        self.workers[-1].terminate()
        assert self.workers[-1].wait(WAIT_S) == 0

    def enqueue(self, name):
        return kvorum.Tasks(self.db).task(name=name, queue=self.folder.name)(lambda: None).enqueue()

    def call(self, name):
        return self.enqueue(name).result(WAIT_S)

    def dead(self, name):
        with pytest.raises(kvorum.JobFailedError):
            (job := self.enqueue(name)).result(WAIT_S)
        return job.info()

    def read(self, name="output"):
        return (self.folder / name).read_text()

    def records(self, job):
        """The level and the traceback of each record about a job."""
        return [
            (level, text) for level, line, text in map(json.loads, self.read("records").splitlines()) if job.id in line
        ]


@pytest.fixture
def shop(url, tmp_path):
    yield (shop := Shop(*url, tmp_path))
    for worker in shop.workers:
        with worker:
            worker.kill()
    sys.stdout.write(shop.read())
