"""An import lands where it was told to, with values that the URL's program reads."""

from __future__ import annotations

import io
import subprocess
import sys

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.export.lines import LineError, Reader, first_line, last_line, line_of
from kvorum_client.database.values.codecs import codec_named
from kvorum_client.tuples import pack


def run(*arguments):
    return CliRunner().invoke(app, [*map(str, arguments)])


def export_of(rows, codec):
    lines = [line_of(pack(key), value, float("inf")) for key, value in rows.items()]
    return b"".join([first_line("shop/eu", None, 1, 0, values=codec), *lines, last_line(len(lines))])


def values_in(data, codec, target=""):
    return [row.value for row in Reader(io.BufferedReader(io.BytesIO(data)), codec, target)]


@pytest.mark.slow
def test_import_moves_keys_up_only_on_request(tmp_path):
    """From a file or a pipe. A new directory has nothing to overwrite."""
    url, file = f"file:{tmp_path}/db", tmp_path / "export"
    file.write_bytes(export_of({("title",): b'"of the shop"'}, "json"))
    with kvorum.connect(url) as db:
        db.set("title", "of the top")
        for above in ([], ["--subspace", "shop"]):
            refused = run("import", file, "--url", url, *above)
            assert (refused.exit_code, "--subspace ." in refused.stderr) == (2, True)
        line = [sys.executable, "-m", "kvorum", "import", "-", "--url", url]
        assert subprocess.run(line, input=file.read_bytes(), capture_output=True, check=False).returncode == 2
        assert dict(db.items()) == {"title": "of the top"}
        assert run("import", file, "--url", url, "--subspace", ".").exit_code == 0
        assert dict(db.items()) == {"title": "of the shop"}
    assert run("import", file, "--url", f"file:{tmp_path}/new").exit_code == 0


@pytest.mark.slow
@pytest.mark.parametrize("codec", ["json", "cbor", "str"])
def test_own_lines_are_written_with_the_codec_of_the_url(codec, tmp_path):
    """The program reads what the file says."""
    url, file = f"file:{tmp_path}/db?values={codec}", tmp_path / "lines"
    file.write_text('{"key": "motto", "value": "fresh tea"}\n')
    with kvorum.connect(url) as db:
        assert run("import", file, "--url", url).exit_code == 0
        assert db.get("motto") == "fresh tea"


@pytest.mark.parametrize(
    ("line", "codec"),
    [('"value": [1]', "str"), ('"text": "[1]"', "cbor"), ('"text": "tea"', "json"), ('"base64": "gAE="', "json")],
)
def test_own_line_that_the_codec_cannot_read_is_refused(line, codec):
    """With its number."""
    with pytest.raises(LineError, match="line 1"):
        values_in(b'{"key": "a", %s}' % line.encode(), codec)


@pytest.mark.parametrize(("source", "target"), [("json", "cbor"), ("cbor", "json"), ("str", "json"), ("cbor", "str")])
def test_export_of_another_codec_is_refused(source, target):
    """The URL that the refusal offers takes the bytes as they are, and so does values=bytes."""
    stored = codec_named(source).encode("fresh tea")
    data = export_of({("motto",): stored}, source)
    with pytest.raises(LineError, match=f"line 2: .*import with values={source}"):
        values_in(data, target)
    assert values_in(data, source) == values_in(data, "bytes") == [stored]


def test_mixed_subspace_goes_back_byte_for_byte():
    """Tasks write JSON under any codec, and a cache writes pickles. Earlier releases named no codec."""
    rows = {("a",): codec_named("cbor").encode([1]), ("kvorum.tasks", "job"): b'{"id":1}', ("cache",): b"\x80\x05."}
    for source, target in (("cbor", "cbor"), ("json", "cbor"), ("json", "json")):
        assert values_in(export_of(rows, source), target) == [*rows.values()]


@pytest.mark.slow
def test_export_names_its_codec(tmp_path):
    """So an import whose URL lacks the codec is refused."""
    url, file = f"file:{tmp_path}/db", tmp_path / "export"
    with kvorum.connect(f"{url}?values=cbor") as db:
        db.set("motto", "fresh tea")
        assert run("export", file, "--url", f"{url}?values=cbor").exit_code == 0
        assert "import with values=cbor" in run("import", file, "--url", url).stderr


def test_key_of_any_type_is_checked_but_no_raw_key():
    """A program's key may hold bytes or a large id. Thrift clients have no codec."""
    with pytest.raises(LineError, match="values=cbor"):
        values_in(export_of({(b"id", 2**60): codec_named("cbor").encode("tea")}, "cbor"), "json")
    assert values_in(line_of(b"raw", b"tea", float("inf")), "json") == [b"tea"]


@pytest.mark.parametrize(("codec", "value"), [("json", "tea"), ("cbor", "tea"), ("str", "5"), ("str", '{"a":1}')])
def test_export_from_a_backup_goes_back_with_the_url_of_its_program(codec, value):
    """Also a string that looks like JSON, and a cache's pickle beside it."""
    rows = {("a",): codec_named(codec).encode(value), ("cache",): b"\x80\x05."}
    assert values_in(export_of(rows, None), codec, "shop/eu") == [*rows.values()]


@pytest.mark.parametrize(("source", "target"), [("cbor", "json"), ("str", "json"), ("json", "cbor"), ("json", "str")])
def test_export_from_a_backup_is_checked_in_another_subspace(source, target):
    """The right codec takes it, and so does the one that the refusal offers."""
    stored = codec_named(source).encode("fresh tea")
    data = export_of({("motto",): stored}, None)
    with pytest.raises(LineError, match=r"line 2: .*import with values=bytes"):
        values_in(data, target, "copy")
    assert values_in(data, source, "copy") == values_in(data, "bytes", "copy") == [stored]


@pytest.mark.slow
def test_export_from_a_backup_claims_no_codec(tmp_path):
    """So the default codec takes its values only in the subspace that they came from."""
    url, backup, file = f"file:{tmp_path}/db", tmp_path / "backup", tmp_path / "export"
    with kvorum.connect(f"{url}?values=cbor") as db:
        db.set(("shop", "motto"), "fresh tea")
    assert run("snapshot", "save", backup, "--from-directory", tmp_path / "db/node_0").exit_code == 0
    assert run("export", file, "--backup", backup, "--subspace", "shop").exit_code == 0
    with kvorum.connect(f"{url}?values=cbor") as db:
        db.delete(("shop", "motto"))
        assert "values=bytes" in run("import", file, "--url", url, "--subspace", "copy").stderr
        assert run("import", file, "--url", url, "--subspace", "shop").exit_code == 0
        assert dict(db.items()) == {("shop", "motto"): "fresh tea"}
        assert "exported 1 keys" in run("export", tmp_path / "all", "--url", url, "--subspace", ".").stderr


@pytest.mark.parametrize("subspace", ["./", "..", "shop/../eu", "$APP", "shop/${REGION}", "shop "])
def test_import_makes_no_subspace_of_a_slip(subspace):
    """The keys would lie where no program looks."""
    refused = run("import", "file", "--url", "memory:", "--subspace", subspace)
    assert (refused.exit_code, "would make a subspace named" in refused.stderr) == (2, True)
