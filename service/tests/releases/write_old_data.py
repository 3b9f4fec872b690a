"""
Has the previous release write the data that tests open: cd service; python -m tests.releases.write_old_data.

Its clock is set back by two years, so every TTL in the data is long past by the wall clock, and the tests don't change
their meaning as the files age. Write the files of a release once: they stand for the data that its users have.
The back ends need the environments that `make frameworks` and `make celery` build.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import tarfile
import tempfile
import urllib.request
from pathlib import Path

from pyrage import x25519

from kvorum.testing import Process
from tests.releases import fences
from tests.releases.released import FIXTURES, HERE, PREVIOUS, ROOT, Release, output
from tests.releases.write_archive import write_archive
from tests.releases.write_findings import write_findings
from tests.releases.write_notes import write_notes
from tests.support import fork_server
from tests.support.damage import BY_HAND
from tests.support.harness import Cluster
from tests.support.wire import get_read_version

SETTINGS = "[wal]\nsegment_bytes = 1048576\nretain_entries = 0\n"
TWO_YEARS_AGO = """
import runpy, socket, sys, time
socket.gethostname = lambda: "host"
now = time.time_ns
time.time_ns = lambda: now() - 2 * 366 * 86_400 * 10**9
time.time = lambda: time.time_ns() / 1e9
del sys.argv[0]
(runpy.run_module if sys.argv[0] == "kvorum" else runpy.run_path)(sys.argv[0], run_name="__main__")
"""
NODE_TWO_YEARS_AGO = f"""
import contextlib, time
with contextlib.suppress(ImportError):
    import kvorum_idl.clock
    kvorum_idl.clock._time_ns = lambda: time.time_ns()
{TWO_YEARS_AGO}"""
"""
No patch of `time` reaches a node's clock. The node of a `file:` database keeps the true date: a process
that the release starts by itself could take the database over, and two years would pass at once.
"""


def back_then(release: Release, *arguments: object, **environment: str) -> str:
    return output([*release.python, "-c", TWO_YEARS_AGO, *map(str, arguments)], **environment).strip()


def begin(release: Release, url: str) -> None:
    back_then(release, HERE / "program.py", "begin", url, release)
    back_then(release, HERE / "shop.py", "begin", url)


def crash(release: Release, url: str, **environment: str) -> dict:
    """What the programs saw before they died."""
    return {
        "shop": json.loads(back_then(release, HERE / "shop.py", "crash", url, **environment)),
        "contents": json.loads(back_then(release, HERE / "program.py", "crash", url, release, **environment)),
    }


def write_copies(release: Release, endpoints: str, **environment: str) -> str:
    """An export, a compressed backup and an encrypted one; returns the secret key of that."""
    identity, target = x25519.Identity.generate(), FIXTURES / release.name
    export = back_then(release, "kvorum", "export", "--url", f"kvorum://{endpoints}/shop", **environment)
    (target / "shop.jsonl").write_text(export + "\n")
    with tempfile.TemporaryDirectory() as folder:
        for flags in ([], ["--encrypt-to", identity.to_public()]):
            back_then(release, "kvorum", "snapshot", "save", f"{folder}/", "-e", endpoints, *flags, **environment)
        shutil.copytree(folder, target / "backups")
    return str(identity)


async def write_nodes(release: Release, folder: Path, nodes: int) -> dict:
    """One half is written before a clean stop and a cut of the log, the other half before a kill."""
    folder.mkdir()
    cluster = Cluster(folder, nodes, SETTINGS, patient=False)
    first = cluster.nodes[0]
    if nodes == 1:
        first.arguments = ["-d", str(cluster.data_directory(0)), "-p", str(first.port), "--log-dir", "-"]
        first.environment = {"KVORUM_HTTP__ENABLED": "true", "KVORUM_WAL__SEGMENT_BYTES": "1048576"}
    for node in cluster.nodes:
        node.program = [*release.python, "-c", NODE_TWO_YEARS_AGO, "kvorum"]
    endpoints = ",".join(node.endpoint for node in cluster.nodes)

    def command(line: str) -> str:
        return output([*release.program, *line.split()], KVORUM_ENDPOINTS=endpoints).strip()

    try:
        await cluster.serve()
        begin(release, f"kvorum://{endpoints}")
        await fences.fence(first, fences.IN_STORE)
        command("wal compact")
        for node in cluster.nodes:
            node.stop()
        await cluster.serve()
        found = {"version_before_changes": (await first.call(get_read_version())).fields[1], "tokens": {}}
        await fences.fence(first, fences.IN_LOG)
        found["tokens"]["ana"] = command("user add ana")
        for line in ("role add readers", "grant readers read app", "grant ana --role readers"):
            command(line)
        found["tokens"]["admin"] = command("access close")
        token = {"KVORUM_TOKEN": found["tokens"]["admin"]}
        found |= crash(release, f"kvorum://{endpoints}", **token)
        headers = {"Authorization": f"Bearer {token['KVORUM_TOKEN']}"}
        request = urllib.request.Request(f"http://127.0.0.1:{first.port - 1000}/snapshot", headers=headers)
        with urllib.request.urlopen(request) as snapshot:
            (folder / "data" / "backup.snapshot").write_bytes(snapshot.read())
        if nodes > 1:
            found["identity"] = write_copies(release, endpoints, **token)
        cluster.kill()
    finally:
        cluster.end()
    return found


def write_three_nodes(release: Release, folder: Path, write) -> dict:
    folder.mkdir()
    cluster = Cluster(folder, 3, SETTINGS + BY_HAND, patient=False)
    for node in cluster.nodes:
        node.program = [*release.python, "-c", NODE_TWO_YEARS_AGO, "kvorum"]
    try:
        return asyncio.run(write(cluster))
    finally:
        cluster.kill()


def write_relocated_findings(release: Release, folder: Path) -> dict:
    """The relocation comes last, so that no node writes `peers.json` anew."""
    found = write_three_nodes(release, folder, write_findings)
    elsewhere = Cluster(folder, 3, SETTINGS, patient=False)
    back_then(release, "kvorum", "member", "relocate", "--config", elsewhere.config, "--force")
    return found


def write_file_database(release: Release, folder: Path) -> dict:
    begin(release, f"file:{folder}/data")
    return crash(release, f"file:{folder}/data")


def with_frameworks(release: Release, venv: str, script: Path, *arguments: str, **environment: str) -> dict:
    """What a script prints, back then, in an environment below `build`."""
    python = [str(ROOT / "build" / venv / "bin/python") if word == sys.executable else word for word in release.python]
    return json.loads(output([*python, "-c", TWO_YEARS_AGO, str(script), *arguments], **environment))


def write_records(release: Release, folder: Path) -> dict:
    return json.loads(back_then(release, HERE / "records.py", f"file:{folder}/data?timeout=120"))


def write_backends(release: Release, folder: Path) -> dict:
    found = with_frameworks(release, "frameworks", HERE / "backends.py", f"file:{folder}/data")
    return found | with_frameworks(release, "frameworks", HERE / "caches.py", f"file:{folder}/data")


def write_celery(release: Release, folder: Path) -> dict:
    folder.mkdir()
    script = Path(shutil.copy(HERE / "celery_shop.py", folder))  # its path is stored with each error
    return with_frameworks(release, "celery", script, KVORUM_URL=f"file://{folder}/data?timeout=60", C_FORCE_ROOT="1")


def write_tasks(release: Release, folder: Path, program: str, slots: int) -> dict:
    """The `file:` database of a program with tasks, whose worker was killed in the middle of its jobs."""
    folder.mkdir()
    url, script = {"KVORUM_URL": f"file:{folder}/data?values=cbor"}, HERE / f"{program}.py"
    arguments = ["worker", f"{program}:app", f"--concurrency={slots}", "--lease=3600"]
    worker = Process([*release.python, "-c", TWO_YEARS_AGO, "kvorum"], arguments, folder / "worker.out")
    shutil.copy(script, folder)  # its path is stored with each error
    worker.cwd, worker.environment = folder, url | {f"{program.upper()}_TROUBLE": "1"}
    worker.start()
    try:
        back_then(release, script, "begin", **url)
    finally:
        worker.kill()
        worker.wait()
    return json.loads(back_then(release, script, "crash", **url))


def wanted(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Without RocksDB's text log and the names of this machine's users."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith("LOG") else member


def main(release: Release) -> None:
    fork_server.enabled = False  # the clock must be set back before the release is imported
    target = FIXTURES / release.name
    target.mkdir()
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        expected = {
            kind: asyncio.run(write_nodes(release, folder / kind, nodes))
            for kind, nodes in (("standalone", 1), ("cluster", 3))
        }
        expected["file"] = write_file_database(release, folder / "file")
        expected["backends"] = write_backends(release, folder / "backends")
        expected["tasks"] = write_tasks(release, folder / "tasks", "mailer", slots=2)
        expected["archive"] = asyncio.run(write_archive(release, folder / "archive"))
        expected["workflows"] = write_tasks(release, folder / "workflows", "orders", slots=4)
        expected["restarts"] = write_tasks(release, folder / "restarts", "restarts", slots=2)
        expected["celery"] = write_celery(release, folder / "celery")
        expected["notes"] = write_three_nodes(release, folder / "notes", write_notes)
        expected["findings"] = write_relocated_findings(release, folder / "findings")
        expected["records"] = write_records(release, folder / "records")
        for kind in expected:
            with tarfile.open(target / f"{kind}.tar.xz", "w:xz") as archive:
                archive.add(folder / kind / "data", "data", filter=wanted)
    (target / "pickles.json").write_text(back_then(release, HERE / "pickled_values.py") + "\n")
    (target / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


if __name__ == "__main__":
    main(PREVIOUS)
