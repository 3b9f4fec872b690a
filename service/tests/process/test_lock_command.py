"""``kvorum lock``, as a shell runs it."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

import kvorum
from tests.support.fork_server import KVORUM, spawn

STUBBORN = "trap '' TERM; sleep 600 & echo running; wait"
"""A command with a child; both ignore SIGTERM, and keep their output open while they live."""


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    return f"file:{tmp_path_factory.mktemp('locks')}"


@pytest.fixture(scope="module")
def db(url):
    with kvorum.connect(url) as db:
        yield db


@pytest.fixture
def start(url, db, request):
    def start(*options, script=None):
        command = [*KVORUM, "lock", request.node.name, "--url", url, *options]
        command += ["--", "sh", "-c", script] if script else []
        pipe = subprocess.PIPE
        process = ends.enter_context(spawn(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
        ends.callback(process.kill)
        return process

    with ExitStack() as ends:
        yield start


@pytest.fixture
def lock(db, request):
    return db.lock(request.node.name)


def leases(url, *, revoke=False):
    async def listed():
        async with kvorum.connect_async(url) as db:
            found = await db.client.list_leases()
            if revoke:
                await db.client.revoke_lease(found[-1].lease_id)
            return found

    return asyncio.run(listed())


def test_the_command_holds_the_lock_of_programs_and_gives_its_exit_code(start, lock):
    """It has the token and the input; what it leaves running ends before the lock is free."""
    process = start(script="sleep 600 & echo $KVORUM_LOCK_TOKEN; read code; exit $code")
    assert int(process.stdout.readline()) == lock.holder().token
    assert process.communicate("3\n") == ("", "")
    assert process.returncode == 3
    assert not lock.locked()


def test_signals_are_passed_on(start, lock):
    """A command that one of them kills is reported as a shell does."""
    process = start(script="trap 'echo heard' USR1; echo running; while :; do sleep 600 & wait; done")
    process.stdout.readline()
    process.send_signal(signal.SIGUSR1)
    assert process.stdout.readline() == "heard\n"
    process.terminate()
    process.communicate()
    assert process.returncode == 128 + signal.SIGTERM
    assert not lock.locked()


def test_the_command_and_its_children_end_when_the_lock_is_lost(start, url):
    """Even if they ignore SIGTERM."""
    process = start("--ttl", "3", "--kill-after", "0.1", script=STUBBORN)
    assert process.stdout.readline() == "running\n"
    leases(url, revoke=True)
    assert "the lock was lost" in process.communicate()[1]
    assert process.returncode == 76


def test_the_command_and_its_children_end_when_kvorum_is_killed(start, url):
    """Nobody would renew their lock."""
    process = start("--ttl", "600", script=STUBBORN)
    assert process.stdout.readline() == "running\n"
    process.kill()
    assert process.communicate(timeout=60) == ("", "")
    leases(url, revoke=True)


def test_nothing_runs_without_the_lock(start, lock, url):
    """With --wait 0 it says so; a waiter that is terminated leaves the queue."""
    with lock:
        impatient, waiter = start("--wait", "0", script="echo ran"), start(script="echo ran")
        assert impatient.communicate() == ("", f"kvorum: somebody else holds the lock: {lock.holder().name}\n")
        while len(leases(url)) < 2:
            with pytest.raises(subprocess.TimeoutExpired):
                waiter.wait(0.05)
        waiter.terminate()
        assert waiter.communicate() == ("", "")
        assert (impatient.returncode, waiter.returncode) == (75, 128 + signal.SIGTERM)
        assert len(leases(url)) == 1


def test_a_command_that_does_not_exist_frees_the_lock(start, lock):
    """The exit code is that of a shell."""
    process = start("--", "no-such-program")
    assert process.communicate()[1] == "kvorum: no-such-program: No such file or directory\n"
    assert process.returncode == 127
    assert not lock.locked()


@pytest.mark.extended
@pytest.mark.parametrize("before", ["", "trap '' CHLD;"])
def test_the_command_runs_as_the_shell_would_run_it(url, db, before):
    """It gets the files that the shell has opened, and its code is known though the parent ignores SIGCHLD."""
    script = f'{before} exec "$0" -m kvorum lock shell --url "$1" -- sh -c "cat <&3; exit 5" 3<<< given'
    done = subprocess.run(["bash", "-c", script, sys.executable, url], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (5, "given\n")


def test_a_line_for_a_shell_is_told_to_take_one(start):
    """No shell is started unasked."""
    assert "goes after -- sh -c" in start("--", "echo a && echo b").communicate()[1]


def test_a_wait_at_a_terminal_names_the_holder(url, lock, request):
    """Else the command seems to hang."""
    screen, terminal = os.openpty()
    command = [*KVORUM, "lock", request.node.name, "--url", url, "--", "true"]
    with os.fdopen(screen) as shown, ExitStack() as ends, lock:
        process = ends.enter_context(spawn(command, stderr=terminal))
        os.close(terminal)
        assert shown.readline() == f"kvorum: waiting: the lock is held by {lock.holder().name}\n"
    assert process.returncode == 0


def test_a_wait_that_ends_in_an_outage_names_the_node(start):
    """A wrong port must not look like a slow cluster."""
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{deaf.getsockname()[1]}"
        process = start("--url", f"kvorum://{endpoint}", "--wait", "3", script="echo ran")
        printed, told = process.communicate()
    assert (printed, process.returncode) == ("", 4)
    assert endpoint in told


async def test_a_holder_of_any_bytes_is_named_in_one_line(start, url, request):
    """Other languages need not write JSON."""
    async with kvorum.connect_async(url) as db:
        await db.client.set(db.space.pack(request.node.name) + b"\x03\x15\x01", b"go\n\xff", family="kvorum.locks")
    assert r"holds the lock: 'go\n\\xff'" in start("--wait", "0", script="true").communicate()[1]
