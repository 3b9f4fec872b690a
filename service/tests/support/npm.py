"""Packages of npm that tests need."""

import fcntl
import subprocess
from pathlib import Path

BUILD = Path(__file__).parents[3] / "build"


def installed(package, version):
    """The folder node_modules with this package, which is installed into build/ once."""
    folder = BUILD / f"{package}-{version}"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "package-lock.json").exists():
            options = ["--no-audit", "--no-fund", "--ignore-scripts", "--prefix", folder]
            subprocess.run(["npm", "install", *options, f"{package}@{version}"], check=True)
    return folder / "node_modules"
