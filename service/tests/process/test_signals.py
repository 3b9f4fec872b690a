"""Signals of hooks and of terminals, sent to real processes."""

import os
import signal
import subprocess
import sys

import pytest

from kvorum.testing import Process
from tests.support import fork_server
from tests.support.certificates import Authority
from tests.support.fork_server import AS_THE_COMMAND, kvorum_with
from tests.support.harness import says
from tests.support.waiting import eventually

IN_A_TERMINAL = """
import fcntl, os, signal, termios
os.setsid()
window, terminal = os.openpty()
fcntl.ioctl(terminal, termios.TIOCSCTTY, 0)
signal.signal(signal.SIGHUP, signal.SIG_DFL)
"""
CLOSED_BY_SIGWINCH = IN_A_TERMINAL + "os.dup2(terminal, 2); signal.signal(signal.SIGWINCH, lambda *_: os.close(window))"
LOG_AFTER_THE_CLOSE = """
import structlog
from kvorum.cli.archive import _log_to_stderr
os.dup2(terminal, 2)
signal.signal(signal.SIGHUP, signal.SIG_IGN)
_log_to_stderr(as_json=False)
os.close(window)
structlog.get_logger().info("taking a backup")
print("goes on", flush=True)
"""
STEPS = """
from kvorum.app.signals import NEAR_LOOKS, take_signals
def nohup(): signal.signal(signal.SIGHUP, signal.SIG_IGN)
def start(): take_signals()
def hup(): signal.raise_signal(signal.SIGHUP)
def close(): os.close(window)
def leave():
    handler = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    close()
    signal.signal(signal.SIGHUP, handler)
def look(): take_signals().look()
def wait(): [look() for _ in range(NEAR_LOOKS + 1)]
"""


@pytest.mark.parametrize(
    ("steps", "ends"),
    [
        ("start close", True),
        ("start hup look leave", True),
        ("start leave look hup", True),
        ("start hup wait", False),
        ("start leave wait hup", False),
        ("start hup wait leave", False),
        ("nohup start close hup", False),
    ],
)
def test_only_a_closing_terminal_asks_for_the_end(steps, ends):
    """`leave` takes the terminal away without a signal, as from a disowned job."""
    calls = "".join(f"{step}()\n" for step in steps.split())
    program = f"{IN_A_TERMINAL}{STEPS}{calls}look(); print(take_signals().is_hung_up)"
    done = fork_server.run([sys.executable, "-c", program])
    assert (done.stdout, done.stderr) == (f"{ends}\n", "")


async def test_node_goes_on_after_hooks(make_cluster, tmp_path):
    """It reads its certificates, and begins a new log file. A signal that ends it is named."""
    authority, log = Authority(tmp_path / "tls"), tmp_path / "logs/kvorum.log"
    (node,) = make_cluster(nodes=1, settings=authority.settings("localhost")).nodes
    node.program = kvorum_with("kvorum.app.encryption", LOOK_S=1e6)
    node.start("--log-dir", str(log.parent))
    await says(node, '"started"')
    log.rename(tmp_path / "rotated")
    authority.issue("localhost")
    for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
        node.signal(number)
        await says(node, number.name)
        await eventually(lambda: log.exists() and "new certificates are in use" in log.read_text())
    node.signal(signal.SIGALRM)
    assert node.wait() == -signal.SIGALRM
    assert "stopped by SIGALRM" in node.last_words


async def test_node_stops_in_order_with_its_terminal(make_cluster, tmp_path):
    """Its log file says why."""
    (node,), log = make_cluster(nodes=1).nodes, tmp_path / "logs/kvorum.log"
    node.program = [sys.executable, "-c", CLOSED_BY_SIGWINCH + AS_THE_COMMAND]
    node.start("--log-dir", str(log.parent))
    await eventually(lambda: log.exists() and '"started"' in log.read_text())
    node.signal(signal.SIGWINCH)
    await eventually(lambda: not node.running)
    assert node.wait() == 0
    assert '"stopped"' in log.read_text().partition("the terminal has closed")[2]


def test_signal_during_the_start_is_survived(tmp_path):
    """The command waits for its configuration, which comes through a pipe."""
    os.mkfifo(file := tmp_path / "kvorum.toml")
    with fork_server.spawn([*fork_server.KVORUM, "serve", "--config", file], stderr=subprocess.DEVNULL) as process:
        with file.open("w") as pipe:
            process.send_signal(signal.SIGUSR1)
            pipe.write("no TOML")
        assert process.wait() == 1


@pytest.mark.extended
def test_archiver_may_log_before_it_notices_that_its_terminal_has_closed():
    """An error of that line would end the thread which stores the last commits, or the backup."""
    done = subprocess.run([sys.executable, "-c", IN_A_TERMINAL + LOG_AFTER_THE_CLOSE], capture_output=True, check=False)

    assert done.stdout == b"goes on\n"


@pytest.mark.extended
async def test_archiver_survives_hooks_and_stops_with_its_terminal(make_cluster, tmp_path):
    """The exit code 0 says that it has stored every write."""
    node = await make_cluster(nodes=1, settings="[http]\nenabled = true\n").serve()
    program, folder = [sys.executable, "-c", CLOSED_BY_SIGWINCH + AS_THE_COMMAND], tmp_path / "archive"
    folder.mkdir()
    archiver = Process(program, ["archive", f"{folder}/", "--endpoints", node.endpoint], tmp_path / "output")
    archiver.start()
    try:
        await eventually(lambda: any(folder.iterdir()))
        archiver.signal(signal.SIGUSR1)
        archiver.signal(signal.SIGWINCH)
        await eventually(lambda: not archiver.running)
        assert archiver.wait() == 0
    finally:
        archiver.kill()
