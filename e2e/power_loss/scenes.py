"""What kvorum is doing when the power fails. Each scene gets the rig and a number of rounds."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.storage.data_directory import is_data_directory
from power_loss.breaker import NEVER
from power_loss.rig import ProcessFailedError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from power_loss.rig import Rig

BUSY_CALLS = 30
"""A busy node is cut within so many calls. They span a start, or a few new segments and flushes."""


def _fatal_calls(rig: Rig, rounds: int) -> Iterator[int]:
    """For work that ends. The first round is cut after its end, and counts the calls; the others draw from them."""
    yield NEVER
    calls = range(1, rig.counted_calls + 1)
    assert calls, "the breaker has seen no call"
    yield from rig.chance.sample(calls, min(rounds - 1, len(calls)))


def new_file(rig: Rig, rounds: int) -> None:
    """A program creates a database with `file:`, writes, and closes it."""
    for call in _fatal_calls(rig, rounds):
        rig.reset(1)
        rig.breaker.arm(rig.all_volumes, call)
        rig.write(rig.file_url, 3)
        rig.cut_power()
        rig.audit(rig.file_url)


def used_file(rig: Rig, rounds: int) -> None:
    """Programs use one database in turn. Each finds what the last cut has left."""
    rig.reset(1)
    for call in _fatal_calls(rig, rounds):
        rig.breaker.arm(rig.all_volumes, call)
        rig.write(rig.file_url, 15)
        rig.cut_power()
    rig.audit(rig.file_url)


def new_cluster(rig: Rig, rounds: int) -> None:
    """Three nodes form a cluster, and take the first writes."""
    for call in _fatal_calls(rig, rounds):
        rig.reset(3)
        rig.breaker.arm(rig.all_volumes, call)
        rig.start()
        rig.write(rig.url, 3)
        rig.cut_power()
        rig.recover()


def busy(rig: Rig, rounds: int, nodes: int = 1, algorithm: str = "raft", unsynced: str = "") -> None:
    """Nodes append, flush and compact. Every second recovery is cut too. Then any majority must have all commits."""
    rig.reset(nodes, algorithm)
    rig.serve()
    rig.breaker.skip_syncs(unsynced)
    for number in range(rounds):
        rig.write(rig.url, 15)
        rig.compact_log(rig.chance.choice(rig.nodes))
        for _ in range(1 + number % 2):
            call = rig.chance.randint(1, BUSY_CALLS * nodes)
            rig.breaker.arm(rig.all_volumes, call, counts_appends=number % 4 == 0)
            rig.start()
            rig.begin_writing(rig.url)
            rig.wait(lambda: False, "the breaker trips")
            rig.cut_power()
        rig.start(rig.chance.sample(rig.nodes, nodes // 2 + 1))
        rig.audit(rig.url)
        rig.recover()


def install(rig: Rig, rounds: int) -> None:
    """A node has missed entries that no log holds any more, and installs a snapshot."""
    rig.reset(3)
    rig.serve()
    *others, late = rig.nodes
    for call in _fatal_calls(rig, rounds):
        late.stop()
        rig.write(rig.url, 30)
        for node in others:
            rig.compact_log(node)
        rig.breaker.arm(rig.volumes[2].path, call)
        rig.start()
        rig.wait(lambda: "snapshot installed" in late.text and late.ready(), "the node installs a snapshot")
        rig.cut_power()
        rig.recover()


def rebuild(rig: Rig, rounds: int) -> None:
    """A node rebuilds its store. Only that node and one peer have the last commits, and the peer returns last."""
    rig.reset(3)
    rig.serve()
    holder, late, rebuilt = rig.nodes
    for call in _fatal_calls(rig, rounds):
        rig.write(rig.url, 15)
        rig.compact_log(rebuilt)
        late.stop()
        rig.write(rig.url, 3)
        rig.breaker.arm(rig.volumes[2].path, call, counts_appends=False)
        rig.command("member", "rebuild", "2", "--endpoints", holder.endpoint)
        rig.cut_power()
        rig.start([late, rebuilt])
        rig.audit(rig.url)
        rig.recover()


def save(rig: Rig, rounds: int) -> None:
    """A snapshot is saved from a stopped node's directory. The directory stays whole; the file is whole or absent."""
    file, kept = rig.volumes[0].path / "saved", rig.folder / "saved"
    for call in _fatal_calls(rig, rounds):
        _fill_node(rig)
        rig.breaker.arm(rig.all_volumes, call)
        rig.command("snapshot", "save", str(file), "--from-directory", str(rig.directory(0)))
        was_interrupted = rig.cut_power()
        rig.recover()
        if file.exists() or not was_interrupted:
            kept.write_bytes(file.read_bytes())
            rig.kill_all()
            rig.volumes[0].wipe()
            rig.command("snapshot", "restore", str(kept), *rig.nodes[0].arguments)
            rig.recover()


def restore(rig: Rig, rounds: int) -> None:
    """A snapshot is restored. The directory is then whole or empty, or a node refuses it."""
    file, directory = str(rig.folder / "backup"), rig.directory(0)
    _fill_node(rig)
    rig.command("snapshot", "save", file, "--force", "--from-directory", str(directory))
    for call in _fatal_calls(rig, rounds):
        rig.kill_all()
        rig.volumes[0].wipe()
        rig.breaker.arm(rig.all_volumes, call)
        rig.command("snapshot", "restore", file, *rig.nodes[0].arguments)
        was_interrupted = rig.cut_power()
        if is_data_directory(directory) or not was_interrupted:
            rig.recover()
        elif any(directory.glob("*")):
            assert f"data directory {directory} is" in _refusal(rig), "a node does not refuse half a restore"


def relocate(rig: Rig, rounds: int) -> None:
    """A directory is bound to another address. Repeating an interrupted command finishes it."""
    for call in _fatal_calls(rig, rounds):
        _fill_node(rig)
        rig.configure(rig.other_ports[:1])
        rig.breaker.arm(rig.all_volumes, call)
        rig.command("member", "relocate", *rig.nodes[0].arguments)
        if rig.cut_power():
            rig.command("member", "relocate", *rig.nodes[0].arguments)
        rig.recover()


def _fill_node(rig: Rig) -> None:
    """Leave a killed node, with some commits only in its store and some only in its log."""
    rig.reset(1)
    rig.serve()
    rig.write(rig.url, 15)
    rig.compact_log(rig.nodes[0])
    rig.write(rig.url, 5)
    rig.kill_all()


def _refusal(rig: Rig) -> str:
    try:
        rig.serve()
    except ProcessFailedError as error:
        return str(error)
    return ""
