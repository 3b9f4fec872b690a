"""
Cuts the power of real nodes on ext4, and checks that they start again with every acknowledged write.

It needs Linux, root, loop devices and a C compiler. It mounts only images of its own, in a private mount namespace.
"""

from __future__ import annotations

import argparse
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from functools import partial
from pathlib import Path

from kvorum.core.engines import DEFAULT, ENGINES
from power_loss import scenes
from power_loss.rig import ProcessFailedError, Rig
from power_loss.volume import system

CONTROL_ROUNDS = 8
LOSS = re.compile(r"(Corruption|the consensus log is damaged|the store ends at|commit \d+ was acknowledged)[^;\n]*")
"""How a node or the audit reports lost data. No other failure satisfies a control."""


def control(rig: Rig, _rounds: int, unsynced: str) -> None:
    """Show that the campaign can fail: a busy node must lose data if some syncs are skipped."""
    report = "no failure"
    try:
        scenes.busy(rig, CONTROL_ROUNDS, unsynced=unsynced)
    except ProcessFailedError as error:
        report = str(error)
    finally:
        rig.breaker.skip_syncs("")
    loss = LOSS.search(report)
    assert loss, f"skipping the syncs of {unsynced} has shown no loss: {report}"
    print(f"without the syncs of {unsynced}, as it must be: {loss[0]}")


SCENES = {
    "unsynced-tables": (partial(control, unsynced=".sst"), CONTROL_ROUNDS),
    "unsynced-log": (partial(control, unsynced="/log/"), CONTROL_ROUNDS),
    "new-file": (scenes.new_file, 40),
    "used-file": (scenes.used_file, 40),
    "busy-node": (scenes.busy, 20),
    "new-cluster": (scenes.new_cluster, 8),
    "busy-raft": (partial(scenes.busy, nodes=3), 8),
    "busy-paxos": (partial(scenes.busy, nodes=3, algorithm="paxos"), 4),
    "install": (scenes.install, 12),
    "rebuild": (scenes.rebuild, 12),
    "save": (scenes.save, 10),
    "restore": (scenes.restore, 20),
    "relocate": (scenes.relocate, 10),
}
"""Each scene, and its rounds."""


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=SCENES, default=list(SCENES), help="the scenes to play")
    parser.add_argument("--scale", type=float, default=1.0, help="a factor for the rounds of each scene")
    parser.add_argument("--seed", type=int, default=0, help="draws the calls before which the power fails")
    parser.add_argument("--engine", choices=ENGINES, default=DEFAULT, help="of the nodes; file: has the default one")
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)  # given within the namespace
    options = parser.parse_args()
    if options.scale <= 0:
        parser.error("--scale must be above 0")
    return options


def _run_in_namespace() -> int:
    """The kernel frees the mounts and their loop devices with the namespace, however the campaign ends."""
    missing = [tool for tool in ("unshare", "mount", "mkfs.ext4", "cc") if not shutil.which(tool)]
    if os.geteuid() or not Path("/dev/loop-control").exists():
        missing.append("root with access to loop devices")
    if missing:
        sys.exit(f"the campaign needs {', '.join(missing)}")
    with tempfile.TemporaryDirectory(prefix="kvorum-power-") as folder:
        command = ["unshare", "--mount", sys.executable, "-u", "-m", "power_loss.campaign", "--folder", folder]
        return subprocess.run([*command, *sys.argv[1:]], check=False).returncode


def _play(rig: Rig, name: str, options: argparse.Namespace) -> bool:
    """Play one scene, and return whether it has passed."""
    scene, rounds = SCENES[name]
    rig.chance.seed(f"{options.seed} {name}")
    began, cuts_before = time.monotonic(), len(rig.cuts)
    try:
        scene(rig, math.ceil(rounds * options.scale))
    except AssertionError, ProcessFailedError, OSError:
        traceback.print_exc()
        for node in rig.nodes:
            print(f"--- {node}\n{node.tail()}")
        print(f"{name} FAILED with --seed {options.seed}; its last cuts came before {rig.cuts[cuts_before:][-2:]}")
        return False
    finally:
        rig.kill_all()
    print(f"{name}: {len(rig.cuts) - cuts_before} cuts in {time.monotonic() - began:.0f} s")
    return True


def main() -> int:
    """Play the scenes, and return the exit code."""
    options = _options()
    if options.folder is None:
        return _run_in_namespace()
    system("mount", "-t", "tmpfs", "images", options.folder)
    rig = Rig(options.folder.resolve(), options.engine)
    failed = [name for name in options.only if not _play(rig, name, options)]
    print(f"{len(rig.cuts)} power cuts; failed scenes: {', '.join(failed) or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
