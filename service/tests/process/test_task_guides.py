"""
The guides on tasks, followed as a reader follows them: in one directory, with real workers.

A block of Python that begins with ``# name.py`` is saved under that name, and any other ``python`` block is run.
A ``console`` block has commands with what they print. A ``log`` block has lines of the latest worker's output.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import PATIENCE_S, until

DOCS = Path(__file__).parents[3] / "docs"
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
PRINTED = re.compile(r"^ *(?:print|logging\.\w+)\(.*\)  # (.+)", re.MULTILINE)
VARYING = re.compile(
    r"\b[0-9a-f]{16,}\b|\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d+|<?\d+\.\d+ ?s\b( \(\d+:\d\d:\d\d\))?|(?<=process is )\d+"
)
"""Ids, times, durations and process ids."""
PAGES = [
    str(page.relative_to(DOCS))
    for page in (*(DOCS / f"{name}.md" for name in ("tasks", "schedules", "workflows", "hooks")), *DOCS.glob("tasks/*"))
    if re.search(r"^```(python|console)$", page.read_text(encoding="utf-8"), re.MULTILINE)
]


def lines(text):
    return [" ".join(VARYING.sub("*", line).split()) for line in text.splitlines()]


class Reader:
    """Has a terminal for commands that end, and a second one for a worker."""

    def __init__(self, directory, stack):
        self.directory, self.stack, self.log, self.worker = directory, stack, directory / "worker.log", None
        self.environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}

    def run(self, *words):
        ended = subprocess.run(
            words, cwd=self.directory, env=self.environment,
            capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )  # fmt: skip
        assert ended.returncode == 0, f"{words}\n{ended.stdout}{ended.stderr}"
        return ended.stdout

    def start(self, *words):
        self.stack.close()
        with self.log.open("w") as log:
            self.worker = subprocess.Popen(words, cwd=self.directory, env=self.environment, stdout=log, stderr=log)
        self.stack.callback(self.worker.kill)
        self.stack.callback(self.worker.wait, PATIENCE_S)
        self.stack.callback(self.worker.terminate)

    def see_in_log(self, shown):
        """The lines come in this order; ``...`` stands for lines that the page leaves out."""

        def has_them():
            assert self.worker.poll() is None, self.log.read_text()
            logged = iter(lines(self.log.read_text()))
            return all(line in logged for line in lines(shown) if line != "...")

        until(has_them, f"{self.log} has\n{shown}")

    def type(self, command, shown):
        words = shlex.split(command, comments=True)
        if words[0] == "export":
            self.environment.update([words[1].split("=", 1)])
        elif words[:2] == ["kvorum", "worker"] or command.endswith("# runs until Ctrl-C"):
            self.start(*words)
            self.see_in_log(shown)
        else:
            assert lines(self.run(*words)) == lines(shown), command


def follow(page, directory):
    with contextlib.ExitStack() as stack:
        reader = Reader(directory, stack)
        for language, text in BLOCK.findall(page):
            if name := re.match(r"# (\w+\.py)\n", text):
                (directory / name[1]).write_text(text, encoding="utf-8")
            elif language == "python":
                assert reader.run("python", "-c", text).splitlines() == PRINTED.findall(text)
            elif language == "log":
                reader.see_in_log(text)
            elif language == "console":
                for command, shown in COMMAND.findall(text):
                    reader.type(command, shown)


@pytest.mark.parametrize("page", sorted(PAGES))
async def test_a_guide_on_tasks_shows_what_happens(make_cluster, tmp_path, page):
    """The first page runs as it stands. The others get a node's URL, so that no process has to start an engine."""
    text = (DOCS / page).read_text(encoding="utf-8")
    if page != "tasks.md":
        cluster = make_cluster(1)
        await cluster.serve()
        text = text.replace("file:./app-data", f"kvorum://{cluster.nodes[0].endpoint}/app")
    (directory := tmp_path / "reader").mkdir()
    await asyncio.to_thread(follow, text, directory)
