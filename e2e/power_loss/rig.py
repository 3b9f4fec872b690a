"""Real nodes, commands and clients on volumes that all lose power at once."""

from __future__ import annotations

import json
import random
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.testing.ports import find_free_ports
from kvorum.testing.process import Process
from kvorum.testing.settling import is_settled
from power_loss.breaker import Breaker
from power_loss.volume import Volume
from tests.support import fork_server, forked_nodes
from tests.support.harness import Node, post
from tests.support.waiting import PATIENCE_S, until

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

URL_OPTIONS = f"?values=bytes&timeout={PATIENCE_S:.0f}"
SMALL_FILES = """
[wal]
segment_bytes = 1048576
retain_entries = 10
[rocksdb]
write_buffer_size_mb = 1
"""
"""A few dozen commits then begin a segment, flush the store and cut the log."""


class ProcessFailedError(Exception):
    """A node, a command or the audit has failed by itself."""


class _Program(Process):
    _spawn = forked_nodes.spawn


class _Node(Node):
    _spawn = forked_nodes.spawn


class Rig:
    """What a scene works with. Node N has volume N."""

    def __init__(self, folder: Path, engine: str) -> None:
        self.folder = folder
        self.breaker = Breaker(folder)
        self.chance = random.Random()
        self.all_volumes = folder / "volumes"
        self.volumes = [Volume(self.all_volumes / str(number)) for number in range(3)]
        self.nodes: list[Node] = []
        self.cuts: list[str] = []
        """The call before which each cut came."""
        self.counted_calls = 0
        """From arming the breaker to the last cut."""
        self.file_url = f"file:{self.directory(0)}{URL_OPTIONS}"
        self._engine = engine
        self._receipts = folder / "receipts"
        self._ports, self.other_ports = find_free_ports(3), find_free_ports(3)
        self._used: list[Volume] = []
        self._processes: list[Process] = []

    def reset(self, nodes: int, algorithm: str = "raft") -> None:
        """Begin with empty volumes and no receipts; no node runs."""
        self.kill_all()
        self.breaker.disarm()
        self._used = self.volumes[:nodes]
        for volume in self._used:
            volume.wipe()
        self._receipts.write_text("")
        self.configure(self._ports[:nodes], algorithm)

    def configure(self, ports: Sequence[int], algorithm: str = "raft") -> None:
        """Give the nodes these client ports from their next start on."""
        config, endpoints = self.folder / "kvorum.toml", [f"127.0.0.1:{port}" for port in ports]
        config.write_text(
            f"[deployment]\nreplica_endpoints = {endpoints}\n[http]\nenabled = true\n"
            f"[consensus]\nalgorithm = {algorithm!r}\n[database]\nengine = {self._engine!r}\n{SMALL_FILES}"
        )
        self.nodes = []
        for number, port in enumerate(ports):
            flags = ["--config", str(config), "--node-id", str(number), "--db-path", str(self.directory(number))]
            self.nodes.append(_Node(self.folder, port, flags))
        if len(ports) == 1:
            self.nodes[0].program = fork_server.hasty()

    def directory(self, number: int) -> Path:
        """A node's data directory. The node must create its parents too."""
        return self.volumes[number].path / "var/lib/kvorum"

    @property
    def url(self) -> str:
        """The URL of all nodes."""
        return f"kvorum://{','.join(node.endpoint for node in self.nodes)}{URL_OPTIONS}"

    def start(self, nodes: Sequence[Node] = ()) -> None:
        """Start those of these nodes that do not run; by default, of all."""
        for node in nodes or self.nodes:
            if not node.running:
                self._launch(node, "--log-dir", "-")

    def serve(self) -> None:
        """Start all nodes, and wait until each is a ready voter."""
        self.start()
        self.wait(lambda: all(node.ready() for node in self.nodes), "the nodes are ready")
        self.wait(lambda: is_settled([node.page() for node in self.nodes]), "all nodes vote")

    def compact_log(self, node: Node) -> None:
        """Have a node flush its store and cut its log. The store's files are then the only copy."""
        self.wait(lambda: post(node, "log/compact", {}), "the log is cut")

    def command(self, *words: str) -> None:
        """Run the `kvorum` command."""
        self._finish(self._program(*fork_server.KVORUM, *words))

    def begin_writing(self, url: str, commits: int = sys.maxsize) -> Process:
        """Start the client."""
        return self._ledger(f"write({url!r}, {str(self._receipts)!r}, {commits})")

    def write(self, url: str, commits: int) -> None:
        """Run the client."""
        self._finish(self.begin_writing(url, commits))

    def audit(self, url: str) -> None:
        """Fail unless the database has every acknowledged commit, and only whole ones."""
        self._finish(self._ledger(f"audit({url!r}, {str(self._receipts)!r})"))

    def recover(self) -> None:
        """Fail unless all nodes start unaided, pass the audit, and hold the same data."""
        self.serve()
        self.audit(self.url)

        def agree() -> bool:
            index = max(node.page()["applied_index"] for node in self.nodes)
            answers = [node.http(f"/state-hash?at={index}") for node in self.nodes]
            if any(status != 200 for status, _ in answers):
                return False  # a node has passed that index
            assert len({json.loads(body)["hash"] for _, body in answers}) == 1, f"the replicas differ: {answers}"
            return True

        self.wait(agree, "all nodes give their hash at one index")

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Wait until a condition holds or the breaker trips."""

        def is_over() -> object:
            self._check_processes()
            return self.breaker.has_tripped or condition()

        until(is_over, what, pause=0.05)
        self._check_processes()

    def cut_power(self) -> bool:
        """Kill all processes, and drop what the volumes have not written. Returns whether the breaker had tripped."""
        self.kill_all()
        has_tripped = self.breaker.has_tripped
        self.counted_calls, call = self.breaker.disarm()
        self.cuts.append(call.replace(f"{self.all_volumes}/", "") or "nothing: the work was done")
        for volume in self._used:
            if self.chance.random() < 0.5:
                volume.commit_journal()
            volume.lose_power()
        return has_tripped

    def kill_all(self) -> None:
        """Kill the rig's processes at one moment."""
        for process in self._processes:
            process.signal(signal.SIGKILL)
        while self._processes:
            self._processes.pop().wait()

    def _check_processes(self) -> None:
        failed = [each for each in self._processes if not each.running and each.wait()]
        if failed and not self.breaker.has_tripped:
            raise ProcessFailedError(failed[0].tail().strip() or f"exit code {failed[0].wait()}")

    def _ledger(self, call: str) -> Process:
        return self._program(sys.executable, "-c", f"from power_loss import ledger; ledger.{call}")

    def _program(self, *words: str) -> Process:
        program = _Program(words, (), self.folder / f"program-{len(self._processes)}.log")
        program.cwd = Path(__file__).parents[1]  # where it finds `power_loss`
        self._launch(program)
        return program

    def _launch(self, process: Process, *flags: str) -> None:
        process.environment = self.breaker.environment
        process.output.unlink(missing_ok=True)
        process.start(*flags)
        self._processes.append(process)

    def _finish(self, program: Process) -> None:
        self.wait(lambda: not program.running, f"{program.program} ends")
