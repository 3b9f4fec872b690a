"""
The tutorial works as it stands: its files and commands, in order, in one shell, print what the page shows.

Only the ports differ. kvorum is not installed again, and the commands that need Kubernetes are not run.
"""

import base64
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import tomllib
from contextlib import suppress
from pathlib import Path

import pytest

from kvorum.cli.local_cluster import find_free_ports

ROOT = Path(__file__).parents[3]
LOCAL, _, KUBERNETES = (ROOT / "docs" / "tutorial.md").read_text(encoding="utf-8").partition("\n## 8. ")
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```\n(?:\n```text\n(.*?)^```$)?", re.MULTILINE | re.DOTALL)
"""A file or some commands, and the output that stands directly below."""

PORT = re.compile(r"\b909\d\b")
VARIES = re.compile(
    r"""
    \d{4}-\d\d-\d\d[T ][\d:.,+]+Z? | \d{8}T\d{6}Z             # times
    | \b[0-9a-f]{16,}\b                                       # ids and versions
    | \b[\d.]+(?=\ m?s\b) | \ +[\d,]+(?=\ bytes)              # durations and sizes
    | \b\d\d(?=\ keys)                                        # the shop's keys with those of its jobs
    | \d\ at\ localhost:\d+\ leads\ in\ term\ \d+
    | \ +$
    """,
    re.MULTILINE | re.VERBOSE,
)
JOB_NOTICE = re.compile(r"^bash: line \d+: +\d+ Killed .*\n", re.MULTILINE)
LOOKS = re.compile(r"(cat|grep|kvorum (tasks list|snapshot list|history))\b.*\n")
"""Commands that only look at what a background process does. A reader is slower than that process; this test is not."""

LEADER = re.compile(r"^node (\d) at \S+ leads", re.MULTILINE)
COPIED = {"LEADER": LEADER, "BEFORE": re.compile(r"delete; before: --at-version (\d+)")}
"""The variables that a reader sets from the output before."""

PATIENCE_S = 90


class Reader:
    """Types into one shell, which starts in the clone. A command that fails ends the shell."""

    def __init__(self, home):
        self.home, self.printed = home, []
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("KVORUM_", "THRIFT_"))}
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self.shell = subprocess.Popen(
            ["bash", "-euo", "pipefail"],
            cwd=ROOT, env=inherited | {"HOME": str(home), "PATH": path, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True,
        )  # fmt: skip

    def type(self, commands):
        """What the commands print, on both streams."""
        output = self.home / f"output{len(self.printed)}"
        self.shell.stdin.write(f"{{\n{commands}}} </dev/null >{output} 2>&1; echo done\n")
        self.shell.stdin.flush()
        assert self.shell.stdout.readline() == "done\n", commands + output.read_text()
        self.printed.append(JOB_NOTICE.sub("", output.read_text()))
        return self.printed[-1]

    def follow(self, language, text, shown):
        """Save a file under the name in its first line, or run commands and compare their output with the page's."""
        if language != "sh":
            text = f"cat >{text.split()[1]} <<'END'\n{text}END\n"
        elif (name := text.partition("=")[0]) in COPIED:
            text = re.sub(r"\d+", COPIED[name].search(self.printed[-1])[1], text, count=1)
        expected = VARIES.sub("", shown)
        if not LOOKS.fullmatch(text):
            assert VARIES.sub("", self.type(text)) == expected, text
            return
        deadline = time.monotonic() + PATIENCE_S
        while (got := VARIES.sub("", self.type(f"{text.rstrip()} || true\n"))) != expected:
            assert time.monotonic() < deadline, f"{text}printed\n{got}instead of\n{expected}"
            time.sleep(0.3)


@pytest.fixture
def reader(tmp_path):
    reader = Reader(tmp_path)
    with reader.shell:
        yield reader
        with suppress(ProcessLookupError):  # also the nodes, and also after a failure
            os.killpg(reader.shell.pid, signal.SIGKILL)


@pytest.mark.timeout(900)  # some thirty interpreters start in turn
def test_tutorial_prints_what_it_shows(reader):
    """Steps 1 to 7. The node that is killed is the leader, and no background process logs a crash."""
    ports = dict(zip(("9090", "9091", "9092"), map(str, find_free_ports(3)), strict=True))
    blocks = BLOCK.findall(PORT.sub(lambda port: ports[port[0]], LOCAL))
    (install,) = (block for block in blocks if "pip install" in block[1])
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
    assert set(re.search(r"\[(.+)\]", install[1])[1].split(",")) <= set(extras)
    blocks.remove(install)

    for block in blocks:
        reader.follow(*block)

    killed, elected = LEADER.findall("".join(reader.printed))
    assert killed != elected
    logs = {log.name: log.read_text() for log in (reader.home / "tea-shop").glob("*.log")}
    assert len(logs) == 5
    assert [name for name, text in logs.items() if "Traceback" in text] == []


@pytest.mark.skipif(not shutil.which("helm"), reason="there is no helm on the PATH")
def test_chart_takes_the_values_of_the_tutorial(reader):
    """Step 8. The installation is only rendered, with the notes that tell a program its URL."""
    values, template, (_, install, _), (_, url, _) = BLOCK.findall(KUBERNETES)
    for block in (BLOCK.search(LOCAL).groups(""), values, template):
        reader.follow(*block)

    (command,) = re.findall(r"^helm install (.*)", install, re.MULTILINE)
    notes = """'extraObjects=[{"notes": "{{ include \\"kvorum/templates/NOTES.txt\\" . | b64enc }}"}]'"""
    rendered = reader.type(f"helm template {command} --set-json {notes}\n")
    assert url.strip() in base64.b64decode(re.search(r"^notes: (.+)", rendered, re.MULTILINE)[1]).decode()


def test_program_of_the_concepts_prints_what_it_says():
    """The comment behind its print is its output."""
    ((_, program, _),) = BLOCK.findall((ROOT / "docs" / "concepts.md").read_text(encoding="utf-8"))

    printed = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert printed == program.rpartition("  # ")[2]
