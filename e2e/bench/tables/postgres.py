"""One PostgreSQL server on loopback, with its default settings: it syncs every commit, and has no replica."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import IO, Any, Final

from bench.clusters import BenchError, Cluster
from kvorum.testing import Process

_AS_USER: Final[dict[str, Any]] = {"user": "nobody"} if os.geteuid() == 0 else {}
"""PostgreSQL refuses to run as root."""


def programs() -> Path:
    """The folder of the initdb on PATH, or else of Debian's."""
    found = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if found is None:
        raise BenchError("this needs PostgreSQL: put initdb on PATH, or pass --only file")
    return Path(found).resolve().parent


class _Server(Process):
    def _spawn(self, command: list[str], environment: dict[str, str], output: IO[bytes]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(command, stdout=output, stderr=output, env=environment, cwd=self.cwd, **_AS_USER)


class Postgres(Cluster):
    """Every user must be allowed to pass through the folders above its own."""

    name = "postgres"

    def start(self) -> None:
        """Make an empty database, and wait until it takes connections."""
        (port,), data = self._ports(1), self.data_directory(0)
        self.endpoints = [f"127.0.0.1:{port}"]
        if _AS_USER:
            shutil.chown(self.folder, **_AS_USER)
        initdb = [programs() / "initdb", "--no-sync", "--auth=trust", "--username=bench", "--no-locale", "-EUTF8", data]
        made = subprocess.run(initdb, cwd=self.folder, capture_output=True, text=True, check=False, **_AS_USER)
        if made.returncode:
            raise BenchError(f"initdb failed:\n{made.stderr}")
        flags = ["-D", str(data), "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        server = _Server([str(programs() / "postgres")], flags, self.folder / "server.out")
        server.cwd, self.nodes = self.folder, [server]
        super().start()

    def find_leader(self) -> str | None:
        """The server, once it is ready."""
        host, port = self.endpoints[0].split(":")
        asked = subprocess.run([programs() / "pg_isready", "-q", "-h", host, "-p", port, "-U", "bench"], check=False)
        return None if asked.returncode else self.endpoints[0]
