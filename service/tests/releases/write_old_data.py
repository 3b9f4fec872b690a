"""
Has a release write the data that test_old_data.py opens: cd service; python -m tests.releases.write_old_data RELEASE.

Its clock is set back by two years, so every TTL in the data is long past by the wall clock, and the tests don't change
their meaning as the files age. Write the files of a release once: they stand for the data that its users have.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tarfile
import tempfile
import urllib.request
from pathlib import Path

from tests.process.harness import Cluster
from tests.process.wire import get_read_version
from tests.releases.released import EARLIER, FIRST, FIXTURES, Release, output

SETTINGS = "[wal]\nsegment_bytes = 1048576\nretain_entries = 0\n"
TWO_YEARS_AGO = """
import runpy, sys, time
now = time.time_ns
time.time_ns = lambda: now() - 2 * 366 * 86_400 * 10**9
time.time = lambda: time.time_ns() / 1e9
del sys.argv[0]
(runpy.run_module if sys.argv[0] == "kvorum" else runpy.run_path)(sys.argv[0], run_name="__main__")
"""


def run(release: Release, step: str, url: str, **environment: str) -> str:
    script = release.script("program.py", step, url, release)[len(release.python) :]
    return output([*release.python, "-c", TWO_YEARS_AGO, *script], **environment)


async def write_nodes(release: Release, folder: Path, nodes: int) -> dict:
    """One half is written before a clean stop and a cut of the log, the other half before a kill."""
    folder.mkdir()
    cluster = Cluster(folder, nodes, SETTINGS)
    first = cluster.nodes[0]
    if nodes == 1:
        first.arguments = ["-d", str(cluster.data_directory(0)), "-p", str(first.port), "--log-dir", "-"]
        first.environment = {"KVORUM_HTTP__ENABLED": "true", "KVORUM_WAL__SEGMENT_BYTES": "1048576"}
    for node in cluster.nodes:
        node.program = [*release.python, "-c", TWO_YEARS_AGO, "kvorum"]
    endpoints = ",".join(node.endpoint for node in cluster.nodes)

    def command(line: str) -> str:
        return output([*release.program, *line.split()], KVORUM_ENDPOINTS=endpoints).strip()

    try:
        cluster.start()
        await cluster.ready()
        run(release, "begin", f"kvorum://{endpoints}")
        command("wal compact")
        for node in cluster.nodes:
            node.stop()
        cluster.start()
        await cluster.ready()
        found = {"version_before_changes": (await first.call(get_read_version())).fields[1], "tokens": {}}
        if release is not FIRST:
            found["tokens"]["ana"] = command("user add ana")
            for line in ("role add readers", "grant readers read app", "grant ana --role readers"):
                command(line)
            found["tokens"]["admin"] = command("access close")
        token = {"KVORUM_TOKEN": found["tokens"]["admin"]} if found["tokens"] else {}
        found["contents"] = json.loads(run(release, "crash", f"kvorum://{endpoints}", **token))
        with urllib.request.urlopen(f"http://127.0.0.1:{first.port - 1000}/snapshot") as snapshot:
            (folder / "data" / "backup.snapshot").write_bytes(snapshot.read())
        cluster.kill()
    finally:
        cluster.end()
    return found


def write_file_database(release: Release, folder: Path) -> dict:
    run(release, "begin", f"file:{folder}/data")
    return {"contents": json.loads(run(release, "crash", f"file:{folder}/data"))}


def wanted(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Without RocksDB's text log and the names of this machine's users."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith("LOG") else member


def main(name: str) -> None:
    (release,) = (release for release in EARLIER if release.name == name)
    target = FIXTURES / name
    target.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        expected = {
            kind: asyncio.run(write_nodes(release, folder / kind, nodes))
            for kind, nodes in (("standalone", 1), ("cluster", 3))
        }
        if release is not FIRST:
            expected["file"] = write_file_database(release, folder / "file")
        for kind in expected:
            with tarfile.open(target / f"{kind}.tar.xz", "w:xz") as archive:
                archive.add(folder / kind / "data", "data", filter=wanted)
    (target / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
