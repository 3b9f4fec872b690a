"""What a command does before its own work: imports and collections of garbage."""

import json
import subprocess
import sys

import pytest

OF_THE_SERVER = ("aiohttp", "cryptography", "prometheus_client", "rocksdict", "structlog", "uvloop")
"""The libraries of the extra `server` that typer does not bring."""
HEAVY = {
    "kvorum.app",
    "kvorum.config.settings",
    "kvorum.console",
    "kvorum.thrift",
    "kvorum_client.queues",
    "kvorum_client.recipes",
    "kvorum_client.tasks",
}
PROGRAM = f"""
import atexit, gc, json, sys
sys.modules.update(dict.fromkeys({OF_THE_SERVER!r}))
import kvorum.cli

opened, early = [], []
sys.addaudithook(lambda event, details: event == "open" and opened.append(str(details[0])))
gc.callbacks.append(lambda *_: "kvorum.cli.target" in sys.modules or early.append(1))

@atexit.register
def report():
    print(json.dumps([[*sys.modules], opened, len(early), gc.isenabled()]), file=sys.stderr)

kvorum.cli.main()
"""


@pytest.mark.slow
async def test_everyday_commands_start_lightly(make_cluster):
    """They need no library of the server, parse no IDL, and collect garbage only after their imports."""
    cluster = make_cluster(3)
    cluster.start()
    await cluster.leader()
    url = ["--url", f"kvorum://{','.join(cluster.endpoints)}/app"]

    for words, shown in (("set k tea", "OK"), ("get k", "tea"), ("range", "tea"), ("status", "leader")):
        line = [sys.executable, "-c", PROGRAM, *words.split(), *url]
        ran = subprocess.run(line, capture_output=True, text=True, check=False)
        modules, opened, early_collections, collects = json.loads(ran.stderr.splitlines()[-1])

        assert shown in ran.stdout, ran.stderr
        assert HEAVY.isdisjoint(modules), words
        assert [path for path in opened if path.endswith(".thrift")] == []
        assert (early_collections, collects) == (0, True)
