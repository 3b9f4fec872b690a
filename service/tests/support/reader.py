"""
Follows a page of the manual as a reader does, in one shell.

- A block whose first line is a name, such as `# shop.py`, is saved under that name.
- Any other `python` block is run. It prints the comments behind its prints, or the `text` block below it.
- An `sh` block is run. It prints the `text` block below it, or nothing.
- An indented block is run, and may print anything.
- A `console` block has commands behind `$ `, each with its stdout. A worker goes on in the background.
- A `log` block has lines of the latest worker's output, in their order. `...` stands for lines that are left out.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

from tests.support import fork_server
from tests.support.markdown import INDENTED
from tests.support.waiting import until

COMMAND = re.compile(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
WORKER = re.compile(r"kvorum worker |.*# runs until Ctrl-C$")
LOOKS = re.compile(r"(cat|grep|kvorum (tasks list|snapshot list|history))\b.*\n")
"""An `sh` block that only looks at what a background process does. A person is slower than that process."""
SAYS = re.compile(r"^ *(?:print|logging\.\w+)\(.*\)  # (.+)", re.MULTILINE)
PRINTS_WITHOUT_COMMENT = re.compile(r"\bprint\((?!.*\)  # )")
VARIES = re.compile(
    r"""
    \d{4}-\d\d-\d\d[T ][\d:.,+]+Z? | \d{8}T\d{6}Z                      # times
    | \b[0-9a-f]{16,}\b | (?<=process\ is\ )\d+                        # ids and versions
    | <?\b(\d+\.\d+\ ?s|\d+\ ms)\b (\ \(\d+:\d\d:\d\d\))? (\ \ +)?     # durations, also in a table
    | \ +[\d,]+(?=\ bytes)                                             # sizes
    | \b\d\d(?=\ keys)                                                 # the shop's keys with those of its jobs
    | \d\ at\ localhost:\d+\ leads\ in\ term\ \d+
    """,
    re.VERBOSE,
)
JOB_NOTICE = re.compile(r"^bash: line \d+: +\d+ Killed .*\n", re.MULTILINE)


def lines(text):
    """Without what varies from run to run."""
    return [VARIES.sub("*", line).rstrip(" ") for line in text.splitlines()]


def _without_stderr(command):
    """Unless the command fails."""
    return f"{{ {command}\n}} 2>~/errors || {{ cat ~/errors; false; }}"


@contextlib.contextmanager
def reading(home):
    """A reader whose shell starts in a new directory. The fork server runs `kvorum` and `python` for that shell."""
    home.mkdir()
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KVORUM_", "THRIFT_"))}
    environment |= {"HOME": str(home), "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    aliases, sockets = fork_server.for_a_shell()
    with subprocess.Popen(
        ["bash", "-euo", "pipefail", "-O", "expand_aliases"],
        cwd=home, env=environment, pass_fds=sockets,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8", start_new_session=True,
    ) as shell:  # fmt: skip
        try:
            shell.stdin.write(aliases)
            yield (reader := Reader(home, shell))
            reader.stop_worker()
        finally:
            with contextlib.suppress(ProcessLookupError):  # also the nodes, and also after a timeout
                os.killpg(shell.pid, signal.SIGKILL)


class Reader:
    """Types into a shell. A command that fails ends the shell, and the test."""

    def __init__(self, home, shell):
        self.home, self._shell, self._outputs, self._log = home, shell, [], None

    @property
    def printed(self):
        """What each call of `type` has printed so far, also from the background."""
        return [output.read_text(encoding="utf-8") for output in self._outputs]

    def type(self, commands):
        """What the commands print, on both streams."""
        self._outputs.append(output := self.home / f"output{len(self._outputs)}")
        self._shell.stdin.write(f"{{\n{commands}\n}} </dev/null >~/{output.name} 2>&1; echo done\n")
        self._shell.stdin.flush()
        assert self._shell.stdout.readline() == "done\n", f"{commands}\n{output.read_text(encoding='utf-8')}"
        return JOB_NOTICE.sub("", output.read_text(encoding="utf-8"))

    def follow(self, *blocks):
        """Do with each block what the top of this file says."""
        for block in blocks:
            if block.file:
                self.type(f"cat >{block.file} <<'END'\n{block.text}END")
            elif block.language == "python":
                self._run(block.text, block.output)
            elif block.language == INDENTED:
                self.type(block.text)
            elif block.language == "log":
                self._see_in_log(block.text)
            elif block.language == "console":
                for command, shown in COMMAND.findall(block.text):
                    if WORKER.match(command):
                        self._start_worker(command, shown)
                    else:
                        self._see(_without_stderr(command), shown)
            else:
                assert block.language == "sh", f"a reader can do nothing with {block}"
                (self._look if LOOKS.fullmatch(block.text) else self._see)(block.text, block.output)

    def stop_worker(self):
        """End the worker of a `console` block, if one runs."""
        if self._log:
            self.type("kill $READERS_WORKER; wait $READERS_WORKER")

    def _run(self, program, shown):
        printed = self.type(_without_stderr(f"python -c {shlex.quote(program)}"))
        said = SAYS.findall(program)
        assert set(said) <= set(printed.splitlines()), f"{program}\n{printed}"
        if shown:
            assert printed == shown, f"{program}\n{printed}"
        elif not PRINTS_WITHOUT_COMMENT.search(program):
            assert printed.splitlines() == said, f"{program}\n{printed}"

    def _see(self, commands, shown):
        printed = self.type(commands)
        assert lines(printed) == lines(shown), f"{commands}\nprinted\n{printed}instead of\n{shown}"

    def _look(self, command, shown):
        def shows_it():
            return lines(self.type(f"{command.rstrip()} || true")) == lines(shown)

        until(shows_it, f"{command}prints\n{shown}as the last output in {self.home}", pause=0.3)

    def _start_worker(self, command, shown):
        self.stop_worker()
        self.type(f"{shlex.join(shlex.split(command, comments=True))} & READERS_WORKER=$!")
        self._log = self._outputs[-1]
        self._see_in_log(shown)

    def _see_in_log(self, shown):
        def has_them():
            self.type(f"kill -0 $READERS_WORKER || {{ cat ~/{self._log.name}; false; }}")
            logged = iter(lines(self._log.read_text(encoding="utf-8")))
            return all(line in logged for line in lines(shown) if line != "...")

        until(has_them, f"{self._log} has\n{shown}")
