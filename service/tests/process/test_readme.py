"""
The README and the pages for operators work as they stand: their commands, files and Python, in order, in one shell.

The README's programs also run on a directory and on three nodes, whichever of them they name.
Afterwards, two more pages save the data of the nodes that were stopped, and create new clusters from it.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from kvorum.cli.local_cluster import find_free_ports

if TYPE_CHECKING:
    from collections.abc import Iterator

README = Path(__file__).parents[3] / "README.md"
OPERATIONS = README.parent / "docs" / "operations"
PAGES = [OPERATIONS / name for name in ("lost-quorum.md", "scale.md")]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$|((?:^ {4}[^\n]*\n|^\n(?= {4}))+)", re.MULTILINE | re.DOTALL)
ELSEWHERE = re.compile(r"\s*(make|docker|kubectl|helm|export PATH=)")
"""Blocks that need Kubernetes, call this very test, or say where the commands are."""

PORT = re.compile(r"\b9[0-2]9\d\b")
START = re.compile(r"^.*\bkvorum serve\b.*&$", re.MULTILINE)
STARTED = """
started() {
    set +x; until [ "$(cat output node?.log | grep -c '"event": "started"')" -ge "$1" ]; do sleep 0.1; done; set -x
}
"""
"""A reader is slower than any node; a busy machine is not."""

URL = re.compile(r'(?<=connect\(")[^"]+')
PRINTS = re.compile(r"^ *print\(.*\)  # (.+)", re.MULTILINE)

COMMANDS_MIN = 20
"""The pages have at least so many commands: a change of their form must not empty this test."""


def blocks(text: str) -> Iterator[str]:
    """Every block as shell: files are written under the name in their first line, Python is run."""
    for found in BLOCK.finditer(text):
        if found[1] == "toml":
            yield f"cat > {found[2].split()[1]} <<'END'\n{found[2]}END\n"
        elif found[1] == "python":
            yield f"python - <<'END'\n{found[2]}END\n"
        elif found[3] and not ELSEWHERE.match(found[3]):
            yield re.sub("^ {4}", "", found[3], flags=re.MULTILINE)


def programs_on(url: str) -> str:
    """Every program of the README with another URL; each must print exactly what its comments say."""
    programs = [found[2] for found in BLOCK.finditer(README.read_text(encoding="utf-8")) if found[1] == "python"]
    assert programs
    script = ""
    for program in programs:
        moved, urls = URL.subn(url, program)
        assert urls == 1
        expected = "\n".join(PRINTS.findall(program))
        script += f"python - >printed <<'END'\n{moved}END\ndiff - printed <<'END'\n{expected}\nEND\n"
    return script


def on_what_is_left(page: Path) -> str:
    """The block of a page that saves a stopped node, once all are stopped; whether the new cluster has the data."""
    (block,) = (block for block in blocks(page.read_text(encoding="utf-8")) if "--from-directory data" in block)
    return f"kill -KILL $(jobs -pr); wait\n{block}\nkvorum get greeting | grep hello\nmv data/node_0 {page.stem}\n"


@pytest.mark.timeout(900)  # some sixty interpreters start in turn
def test_readme_blocks_run_as_they_stand(tmp_path: Path) -> None:
    """Only the ports differ, because those of the README may be in use here. The first command that fails ends it."""
    script = "".join(blocks(README.read_text(encoding="utf-8")))
    script += programs_on("file:./again") + programs_on("kvorum://localhost:9090,localhost:9091,localhost:9092/again")
    for name in ("operate.md", "disk-space.md", "members.md", "backup.md", "restore.md"):
        script += "".join(blocks((OPERATIONS / name).read_text(encoding="utf-8")))
    script += "".join(map(on_what_is_left, PAGES))
    assert script.count("\nkvorum ") >= COMMANDS_MIN
    named = sorted(set(PORT.findall(script)))
    ports = dict(zip(named, map(str, find_free_ports(len(named))), strict=True))
    script = PORT.sub(lambda port: ports[port[0]], script)
    numbers = count(1)
    script = START.sub(lambda line: f"{line[0]}\nstarted {next(numbers)}", script)
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KVORUM_", "THRIFT_"))}
    environment["PATH"] = f"{Path(sys.executable).parent}:{environment['PATH']}"
    # Where the README names no endpoint it means localhost:9090.
    environment["KVORUM_ENDPOINTS"] = f"localhost:{ports['9090']}"

    output = tmp_path / "output"
    with output.open("wb") as file:
        ended = subprocess.Popen(
            ["bash", "-c", f"{STARTED}set -eux\n{script}"],
            cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True,
        )  # fmt: skip
    try:
        ended.wait()
    finally:  # also the nodes, and also after a timeout
        with suppress(ProcessLookupError):
            os.killpg(ended.pid, signal.SIGKILL)

    said = "".join(file.read_text(errors="replace") for file in [*tmp_path.glob("node?.log"), output])
    assert ended.returncode == 0, said[-5000:]
    assert "Traceback" not in said
