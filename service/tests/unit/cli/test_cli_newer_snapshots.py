"""A backup job outlives an upgrade of its cluster: snapshots of a newer release are stored, and verified."""

from __future__ import annotations

import hashlib
import json
import struct
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from typer.testing import CliRunner

from kvorum.cli.commands import app
from kvorum.core.cluster import Configuration, Member
from kvorum.core.cluster_version import NEWEST, encode_version
from kvorum.core.entries import Entry, EntryKind
from kvorum.core.snapshot import ChunkKind, Manifest, encode_chunk
from kvorum.statemachine.rows.layout import CLUSTER_VERSION_KEY, FORMAT_KEY, FORMATS_READ, STATE_KEY

MEMBERS = Entry.create(1, 1, EntryKind.CONFIGURATION, 0, Configuration.of([Member(0, "a:9090", "a:7090")]).encode())
MANIFEST = Manifest(b"c" * 16, 77, 3, 1_700_000_000_000, MEMBERS).encode()


def rows(found: dict[bytes, bytes]) -> list[bytes]:
    found = found | {STATE_KEY: b"of a layout to come"}
    return [struct.pack(f">I{len(k)}sI{len(v)}s", len(k), k, len(v), v) for k, v in sorted(found.items())]


def stream(manifest: bytes, payloads: list[bytes], *more: bytes, end: bytes = b"") -> list[bytes]:
    end = struct.pack(">Q", len(payloads)) + hashlib.sha256(b"".join(payloads)).digest() + end
    chunks = [encode_chunk(ChunkKind.ROWS, payload) for payload in payloads]
    return [encode_chunk(ChunkKind.MANIFEST, manifest), *chunks, *more, encode_chunk(ChunkKind.END, end)]


NEWER = {
    "store": stream(MANIFEST, rows({FORMAT_KEY: (99).to_bytes(len(max(FORMATS_READ))), b"z": b"row"})),
    "cluster": stream(MANIFEST, rows({FORMAT_KEY: max(FORMATS_READ), CLUSTER_VERSION_KEY: encode_version(NEWEST + 1)})),
    "stream": stream(
        b"\x02" + MANIFEST[1:41] + b"more", [b"packed", b"in a", b"new way"], encode_chunk(9, b"?"), end=b"!"
    ),
}


def save(chunks: list[bytes], file):
    """`kvorum snapshot save` from a node that sends this."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"".join(chunks))

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_error(404)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        saved = run("save", file, "--http-endpoints", f"127.0.0.1:{server.server_port}", "-o", "json")
        server.shutdown()
        return saved


def run(*arguments):
    return CliRunner().invoke(app, ["snapshot", *map(str, arguments)])


@pytest.mark.parametrize("what", NEWER)
def test_newer_snapshot_is_saved_and_checked_but_not_restored(what, tmp_path) -> None:
    """The file has every byte, and the job gets its usual output. A restore refuses before it writes anything."""
    file = tmp_path / "backup.snapshot"

    saved = save(NEWER[what], file)

    assert saved.exit_code == 0, saved.output
    assert file.read_bytes() == b"".join(NEWER[what])
    document = json.loads(saved.stdout)
    assert (document["index"], document["rows"], document["cluster_id"]) == (77, 3, "63" * 16)
    assert len(document["members"]) == (what != "stream")
    checked = run("status", file)
    assert checked.exit_code == 0
    assert all("only a newer release can restore it" in done.stderr for done in (saved, checked))
    restored = run("restore", file, "--db-path", tmp_path / "data")
    assert restored.exit_code == 1
    assert "restore it with the release that saved it" in restored.stderr
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize("what", NEWER)
@pytest.mark.parametrize("damage", ["a bit flipped", "a chunk lost", "the end lost"])
def test_damaged_newer_snapshot_is_not_saved(what, damage, tmp_path) -> None:
    """Being newer excuses nothing that can be verified."""
    chunks = list(NEWER[what])
    if damage == "a bit flipped":
        chunks[-2] = chunks[-2][:-1] + bytes([chunks[-2][-1] ^ 1])
    else:
        del chunks[2 if damage == "a chunk lost" else -1]

    saved = save(chunks, tmp_path / "backup.snapshot")

    assert saved.exit_code == 1
    assert "did not arrive whole" in saved.stderr
    assert list(tmp_path.iterdir()) == []
