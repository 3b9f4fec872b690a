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
from kvorum_client.database._aio.codecs import codec_named
from kvorum_client.tuples import pack


def run(*arguments):
    return CliRunner().invoke(app, [*map(str, arguments)])


def export_of(rows, codec):
    lines = [line_of(pack(key), value, float("inf")) for key, value in rows.items()]
    return b"".join([first_line("shop/eu", None, 1, 0, values=codec), *lines, last_line(len(lines))])


def values_in(data, codec):
    return [row.value for row in Reader(io.BufferedReader(io.BytesIO(data)), codec)]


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


@pytest.mark.parametrize(("line", "codec"), [('"value": [1]', "str"), ('"text": "[1]"', "cbor")])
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
    """Tasks write JSON under any codec, and a cache writes pickles. An export of a backup names no codec."""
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
