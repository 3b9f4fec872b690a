"""The demo itself: what `make demo` shows, and that it leaves nothing behind."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import kvorum
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.process


PATIENCE_S = 240.0


@contextlib.contextmanager
def demo(tmp_path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """The running demo; whatever happens, neither it nor a node of it runs afterwards."""
    with subprocess.Popen(
        [sys.executable, "-m", "kvorum", "demo", *arguments],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env={**os.environ, "TMPDIR": str(tmp_path)},
        # As a shell does with what it starts in the background.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN),  # noqa: PLW1509 - no lock is taken
    ) as process:  # fmt: skip
        try:
            yield process
        finally:
            process.kill()
            for pid in nodes_below(tmp_path):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)


def nodes_below(tmp_path) -> list[int]:
    """Processes whose command line names the directory."""
    return processes_with(os.fsencode(tmp_path), b"serve")


def processes_with(*words: bytes) -> list[int]:
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            line = (entry / "cmdline").read_bytes()
            if all(word in line for word in words):
                found.append(int(entry.name))
    return found


def test_demo_leader_killed_nothing_lost_nothing_left(tmp_path):
    """The demo kills the leader under load, loses nothing, and leaves no process and no file."""
    with demo(tmp_path, "--writes", "3000") as process:
        output, _ = process.communicate(timeout=PATIENCE_S)

        assert process.returncode == 0, output
        assert output.count("3,000 of 3,000 read back") == 3
        assert re.search(r"failover: kill to first new write *│ [\d,]+ ms", output)
        assert re.search(r"state hashes *│ equal", output)
        assert nodes_below(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


@pytest.mark.extended
def test_demo_kept_nodes_run_on_until_they_are_told_to_stop(tmp_path):
    """With --keep the cluster and a shop stay up, and the output says how to end them; here the nodes run Paxos."""
    with demo(tmp_path, "--writes", "500", "--keep", "--algorithm", "paxos") as process:
        output, _ = process.communicate(timeout=PATIENCE_S)
        assert process.returncode == 0, output
        assert "with paxos" in output
        pids = [int(pid) for pid in re.search(r"Stop: kill ([\d ]+);", output).group(1).split()]
        assert sorted(pids) == sorted(nodes_below(tmp_path))
        url = re.search(r"tasks list --url (\S+)", output).group(1)
        with kvorum.connect(url + "?timeout=60") as db:
            assert kvorum.Tasks(db).queue("reports").stats().waiting == 11
            assert kvorum.Queue(db, "parcels").stats().dead == 1
            until(lambda: kvorum.Tasks(db).queue("mail").stats().done)
        assert len(processes_with(url.encode())) == 1
        for pid in pids:
            os.kill(pid, signal.SIGTERM)
        until(lambda: not nodes_below(tmp_path) and not processes_with(url.encode()))


@pytest.mark.extended
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_demo_interrupted_cleans_up(tmp_path, number):
    """SIGINT or SIGTERM, once or many times, stops the nodes, removes their files, and then says so."""
    with demo(tmp_path, "--writes", "1000000") as process:
        until(lambda: len(nodes_below(tmp_path)) >= 3)

        def ended() -> bool:
            process.send_signal(number)
            return process.poll() is not None

        until(ended)
        output, _ = process.communicate(timeout=PATIENCE_S)

        # One that arrives when all is done ends the process at once.
        assert process.returncode in {130, -number}, output
        assert "files removed" in output
        assert nodes_below(tmp_path) == []
    assert list(tmp_path.iterdir()) == []
