"""
Packages that few tests need. The first such test fetches its package into build/downloads.

`python -m tests.support.downloads` fetches all of them, for a later run without a network.
"""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
from functools import cache
from pathlib import Path

from tests.support.tools import require, skip_without

ROOT = Path(__file__).parents[3]
FOLDER = ROOT / "build/downloads"
NPM = "npm --prefix=. --no-audit --no-fund --ignore-scripts --fetch-retries=1 --fetch-retry-mintimeout=1000"
PACKAGES = {
    "axe-core": f"{NPM} install axe-core@4.14.1",
    "grafana": f"{NPM} ci",
    "setuptools": "pip --disable-pip-version-check --retries=1 download --no-deps setuptools>=77",
    "thrift": f"{NPM} install thrift@0.22.0",
}
INPUTS = {"grafana": ROOT / "e2e/monitoring/grafana"}
"""Folders with the files that a command reads."""
FETCH_S = 240
CAUSE = re.compile(r"(?:\[Errno -?\d+\] |\[SSL: |npm (?:error|ERR!) (?:code )?|ERROR: )([^'\]\n]+)")


def downloaded(name):
    """The folder in which the package's command has run. Skips the test if the package cannot be fetched."""
    if PACKAGES[name].startswith("npm"):
        require("npm")
    if cause := _fetch(name):
        skip_without(f"the package {name}, which {cause}", "run the tests once where that registry can be reached")
    return FOLDER / name


@cache
def _fetch(name):
    """Why the package is not there; None if it is. The package is fetched again when its command or lock changes."""
    folder, inputs = FOLDER / name, [*INPUTS[name].iterdir()] if name in INPUTS else []
    wanted = hashlib.sha256(b"".join([PACKAGES[name].encode(), *map(Path.read_bytes, sorted(inputs))]))
    done = folder / f"done-{wanted.hexdigest()[:16]}"
    FOLDER.mkdir(parents=True, exist_ok=True)
    lock = os.open(FOLDER, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not done.exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            for file in inputs:
                shutil.copy(file, folder)
            if cause := _run(PACKAGES[name].split(), folder):
                return cause
            done.touch()
    finally:
        os.close(lock)
    return None


def _run(words, folder):
    command = [sys.executable, "-m", *words] if words[0] == "pip" else words
    try:
        ran = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=FETCH_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as problem:
        return f"{words[0]} could not fetch ({problem})"
    if ran.returncode == 0:
        return None
    cause = CAUSE.search(ran.stderr)
    return f"{words[0]} could not fetch ({cause[1] if cause else f'exit code {ran.returncode}'})"


if __name__ == "__main__":
    sys.exit("\n".join(f"{name}: {cause}" for name in PACKAGES if (cause := _fetch(name))) or None)
