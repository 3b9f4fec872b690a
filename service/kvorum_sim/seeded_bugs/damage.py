"""Bugs in what a node concludes from damaged files, which `kvorum_sim.damage` shows."""

from __future__ import annotations

from typing import Final

from kvorum_sim.seeded_bugs.mutation import Bug, edit

_DAMAGE: Final = "integrity.damage:Damage"

BUGS: Final = (
    Bug(
        "failed read lasts",
        0,
        "A node never reads a file again, so two short outages of the storage stop the cluster for good.",
        (edit(f"{_DAMAGE}._read_files_again", ("finding.fault == Fault.READ", "False")),),
        kinds=("read errors",),
    ),
    Bug(
        "wrong checksum passes",
        0,
        "A node drops the mark of a wrong checksum because the file is readable.",
        (edit(f"{_DAMAGE}._read_files_again", ("finding.fault == Fault.READ", "True")),),
        kinds=("wrong checksum",),
    ),
)
