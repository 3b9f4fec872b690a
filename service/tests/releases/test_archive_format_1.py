"""An archive of format 1, as `kvorum archive` wrote it beside a node: plain at first, encrypted after a restart."""

import hashlib
import json
import struct
from compression import zstd
from zlib import crc32

import pyrage
import pytest

from kvorum.backup.archive import histories
from kvorum.backup.archive_writer import ArchiveWriter
from kvorum.backup.catalogue import Window
from kvorum.backup.folders import Directory
from kvorum.config.moment import show_time
from kvorum.core.entries import parse_records
from tests.releases.old_data import command
from tests.releases.released import FIXTURES

FOLDER = FIXTURES / "archive_format_1"
EXPECTED = json.loads((FOLDER / "expected.json").read_text())


@pytest.mark.parametrize("then", EXPECTED["moments"], ids=lambda then: "".join(then["keys"]))
def test_each_moment_has_the_keys_that_were_read_then(then, tmp_path) -> None:
    """Through the command."""
    (tmp_path / "key").write_text(EXPECTED["identity"])
    source = "--backup", f"{FOLDER}/backups/", "--identity", str(tmp_path / "key")

    command("export", str(tmp_path / "keys"), *source, "--at", show_time(then["time_ms"]))

    lines = map(json.loads, (tmp_path / "keys").read_text().splitlines())
    assert {line["key"]: str(line.get("value", line.get("text"))) for line in lines if "key" in line} == then["keys"]


def test_pieces_are_what_their_page_says_and_are_still_written_so() -> None:
    """Read by docs/internals/formats/archive.md alone; today's writer makes the same names and content of them."""
    [history], identity = (
        histories(Directory(FOLDER / "backups")),
        pyrage.x25519.Identity.from_str(EXPECTED["identity"]),
    )
    assert history.windows == [Window(*EXPECTED["window"])]

    def content(data):
        return zstd.decompress(data)

    files = sorted(FOLDER.rglob("*.log.zst*"))
    assert {file.suffix for file in files} == {".zst", ".age"}
    for file in files:
        data = content(pyrage.decrypt(file.read_bytes(), [identity]) if file.suffix == ".age" else file.read_bytes())
        cluster, first, last, since, until, crc, before = struct.unpack(">16sQQQQII", data[8:64])
        entries = parse_records(data[64:-32])
        assert (data[:8], data[-32:]) == (b"kvorumA\x01", hashlib.sha256(data[:-32]).digest())
        assert (cluster.hex(), crc) == (file.parent.parent.name, crc32(entries[-1].record))
        writer = ArchiveWriter(cluster.hex(), first - 1, since, crc=before)
        writer.add(entries)
        sealed = writer.seal(until)
        assert (
            sealed.piece.name == f"{first}-{last}-{since}-{until}-{crc:08x}.log.zst" == file.name.removesuffix(".age")
        )
        assert content(sealed.data) == data
