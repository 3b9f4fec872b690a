"""The program of `test_worker_command.py`. Tasks tell of themselves by files in the working directory."""

import asyncio
import contextlib
import ctypes
import logging
import multiprocessing
import os
import subprocess
import sys
import time
from pathlib import Path

import kvorum

app = kvorum.Tasks(globals().get("db"))
"""The test gives it a database; a worker has KVORUM_URL."""

if os.environ.get("TRACED"):
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

    trace.set_tracer_provider(provider := TracerProvider())
    provider.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter(), schedule_delay_millis=600_000))

if os.environ.get("OPENED"):
    app = kvorum.Tasks(kvorum.connect())


def tell(name, *pids):
    with Path(name).open("a", encoding="utf-8") as file:
        print(os.getpid(), *pids, file=file)


def spawn():
    """A program in this process group, and one in a session of its own."""
    return [subprocess.Popen(["sleep", "600"], start_new_session=new).pid for new in (False, True)]


@app.task
def pid(echo=None):
    logging.getLogger("shop").warning("at work")
    return os.getpid(), echo


@app.task
def repeated(times):
    return "x" * times


@app.task
def count(tr, key):
    tr.add(key)


@app.task
async def acount(tr, key):
    tr.add(key)
    await pid.using(tr=tr, queue=kvorum.current_job().queue).aenqueue()


@app.task(attempts=1)
def gated(name):
    tell(name)
    while not Path(f"{name}.open").exists():
        time.sleep(0.01)
    return name


@app.task(attempts=2)
async def agated(name):
    tell(name)
    try:
        while not Path(f"{name}.open").exists():
            await asyncio.sleep(0.01)
    finally:
        tell(f"{name}.finally")
    return name


def stuck(name):
    """A call into C that keeps the interpreter lock, in a process that has started others."""
    tell(name, *spawn())
    ctypes.PyDLL(None).sleep(600)


async def astuck(name):
    stuck(name)


app.task(attempts=2)(stuck)
app.task(attempts=1)(astuck)
app.task(name="late", attempts=1, timeout=0.2)(stuck)


@app.task(attempts=1)
async def aspawning(name):
    tell(name, *spawn())
    await asyncio.Future()


@app.task(attempts=2, backoff=0)
def crash(name, how):
    tell(name, *spawn())
    os._exit(3) if how == "exit" else os.kill(os.getpid(), 9)


@app.task(attempts=2, backoff=0)
async def acrash():
    async def later():
        await asyncio.sleep(0.05)
        os._exit(3)

    await asyncio.gather(later())


@app.task(attempts=2)
async def ablocking(name):
    gated(name)


@app.task(attempts=1, timeout=1)
async def ahasty():
    """It lets `ahogging` block the loop."""
    stall.set()
    await asyncio.sleep(0.01)


@app.task(attempts=1)
async def ahogging(name):
    tell(f"{name}.ready")
    await stall.wait()
    gated(name)


@app.task(attempts=1, soft_timeout=600)
async def acatching(tr, name):
    tr.set(kvorum.current_job().id, "half")
    try:
        await agated(name)
    except asyncio.CancelledError:
        asyncio.current_task().uncancel()
        tell(f"{name}.soft", int(kvorum.current_job().soft_timed_out))
    return "half"


@app.task(attempts=1, timeout=4)
async def aneighbour():
    """Another job blocks its loop while its whole timeout passes."""
    stall.set()
    await stalled.wait()
    await asyncio.sleep(0.01)


stall, stalled = asyncio.Event(), asyncio.Event()


@app.task(attempts=1)
async def astalling():
    tell("stalling")
    await stall.wait()
    time.sleep(4.5)
    stalled.set()


@app.task(attempts=1, limit=1)
async def alimited(name):
    """It leaves a program that ends when the test says so."""
    process = await asyncio.create_subprocess_exec("sh", "-c", f"until [ -e {name}.open ]; do sleep 0.05; done")
    tell(name, process.pid)
    await process.wait()


@app.task(attempts=1)
def forking():
    if (child := os.fork()) == 0:
        return "from the fork"
    os.waitpid(child, 0)
    sleeper = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
    sleeper.start()
    sleeper.terminate()
    sleeper.join()
    return sleeper.exitcode


@app.task(attempts=1)
def leaving():
    sys.exit(5)


@app.task(attempts=1)
async def aleaving():
    async def leave():
        sys.exit(5)

    await asyncio.gather(leave())


@app.task(attempts=1)
def opening(url):
    """Whether this process has the files of a directory that only it has open."""
    with kvorum.connect(url) as other:
        other.set("key", 1)
        for descriptor in Path("/proc/self/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # another thread has closed the descriptor
                if "node_0/" in str(descriptor.readlink()) and descriptor.is_file():
                    return True
        return False


if os.environ.get("SCHEDULED"):
    app.schedule("often", count.using(queue=os.environ["SCHEDULED"]), every=0.1, args=["scheduled"])
