"""A real S3 for tests and benchmarks: SeaweedFS, with static keys."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store

from kvorum.testing import Process, find_free_ports
from kvorum.testing.process import wait_for

WEED = shutil.which("weed") or shutil.which("weed", path=Path(__file__).parents[3] / "build/tools/bin")
MISSING = "SeaweedFS is not installed (micromamba create --prefix build/tools --channel conda-forge seaweedfs)"
BUCKET = "backups"
KEY, SECRET = "test-key", "test-secret-of-the-bucket"


class Weed(Process):
    """One server with all its files in a folder. `serve` starts it, also after `kill`."""

    def __init__(self, folder: Path, ip: str = "127.0.0.1") -> None:
        (folder / "data").mkdir(parents=True)
        identity = {"name": "test", "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        (folder / "keys.json").write_text(json.dumps({"identities": [identity]}))
        ports = dict(zip(("master", "volume", "filer", "s3"), find_free_ports(4), strict=True))
        flags = [
            *(f"-{part}.port={port}" for part, port in ports.items()),
            *(f"-{part}.port.grpc={port - 1000}" for part, port in ports.items()),
            *(f"-{part}.localSocket={folder / part}" for part in ("filer", "s3")),
            f"-ip={ip}",
            f"-ip.bind={ip}",
            "-dir=data",
            "-s3",
            "-s3.config=keys.json",
            "-s3.port.iceberg=0",
            "-master.peers=none",
            "-master.telemetry=false",
            "-master.electionTimeout=500ms",
            "-master.heartbeatInterval=100ms",
            "-master.volumeSizeLimitMB=1024",
            "-volume.max=30",
            "-volume.minFreeSpace=0",
        ]
        super().__init__([WEED, "server"], flags, folder / "weed.out")
        self.cwd = folder
        self.endpoint = f"http://{ip}:{ports['s3']}"
        self.variables = {
            "AWS_ENDPOINT_URL_S3": self.endpoint,
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        """The environment of a client."""
        config = {"endpoint": self.endpoint, "region": "us-east-1", "access_key_id": KEY, "secret_access_key": SECRET}
        self.store = S3Store(BUCKET, **config, client_options={"allow_http": True}, retry_config={"max_retries": 0})

    def serve(self) -> None:
        """Start, and wait until the bucket takes objects; the first one creates it."""

        def stores() -> bool:
            try:
                return bool(obstore.put(self.store, "ready", b"ready"))
            except BaseError:
                return False

        self.start()
        wait_for(stores, "object store", [self], 120)

    def names(self, prefix: str) -> list[str]:
        """Of the objects under a prefix."""
        return sorted(found["path"].removeprefix(prefix) for found in obstore.list(self.store, prefix).collect())
