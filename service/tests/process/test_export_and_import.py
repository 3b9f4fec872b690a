"""``kvorum export`` and ``kvorum import``, as an operator who undoes a mistake uses them."""

from __future__ import annotations

import gzip
import io
import json
import math
import re
import time
import uuid
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kvorum
from kvorum.export.lines import LineError, Reader, line_of
from kvorum_client._api.past import UNKNOWN
from kvorum_client.database.values.codecs import JsonCodec
from kvorum_client.tuples import pack
from tests.support.harness import kvorum as command


def read(data):
    return list(Reader(io.BufferedReader(io.BytesIO(data))))


def done(*arguments):
    ended = command(*map(str, arguments))
    assert ended.returncode == 0, ended.stderr
    return ended


def fill(db):
    db.set_many({("item", number): {"name": f"é{number}\n"} for number in range(2500)})
    db.set("visits", 7)
    db.set((), "its own key")
    db.set(("session", "ana"), ["tea"], ttl=1000)
    db.with_codec("bytes").set((b"\xff", uuid.UUID(int=1), 1.5), b"\x80\x00" * 300_000)
    db.with_codec("str").set("note", "two\nlines")


def everything(db):
    return [*db.with_codec("bytes").items(), db.get(())]


values = st.recursive(
    st.integers() | st.text() | st.floats(allow_nan=False, allow_infinity=False) | st.booleans(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=6,
)


@settings(derandomize=True, max_examples=300, deadline=None)
@given(
    st.binary() | st.lists(st.text() | st.integers(-(2**70), 2**70) | st.booleans() | st.none()).map(tuple).map(pack),
    st.binary() | st.text().map(str.encode) | values.map(JsonCodec().encode) | values.map(json.dumps).map(str.encode),
    st.sampled_from([math.inf, UNKNOWN, 0, 0.25, 3e8]),
)
def test_line_gives_the_same_bytes_back(key, value, ttl_s):
    """Whichever form it chooses."""
    assert read(line_of(key, value, ttl_s)) == [(key, value, ttl_s)]


@pytest.mark.parametrize("value", [2**53 + 1, [[-(2**53) - 1]], {"user": {"id": 1234567890123456789}}, [2**70 + 1]])
def test_large_integer_survives_a_tool_that_reads_doubles(value):
    """At any depth. Earlier releases wrote such integers as they are, and those lines still import."""
    row = (pack(("a",)), JsonCodec().encode(value), math.inf)
    filtered = json.dumps(json.loads(line_of(*row), parse_int=lambda text: int(float(text))))

    assert read(filtered.encode()) == read(json.dumps({"key": "a", "value": value}).encode()) == [row]


def test_long_digits_that_doubles_keep_stay_readable():
    """In a string, in a fraction, and just below the limit."""
    value = ["12345678901234567890", 0.1234567890123456, 2**53 - 1]
    assert json.loads(line_of(pack(("a",)), JsonCodec().encode(value), math.inf))["value"] == value


CLEAN = '{"key": "é", "value": 1}\n{"key": ["a", 2], "text": "[2]", "ttl": 5}\n'


@pytest.mark.parametrize(
    "saved",
    [
        CLEAN.replace("\n", "\r\n").encode("utf-8-sig"),
        CLEAN.replace("\n", "\r").encode(),
        CLEAN.encode("utf-16"),
        CLEAN.encode("utf-16-be"),
        ("\n  " + CLEAN.replace("\n", " \n\n")).rstrip().encode(),
    ],
)
def test_file_is_read_as_editors_save_it(saved):
    """Line ends, byte order marks and blank lines change nothing."""
    assert read(saved) == read(CLEAN.encode()) != []


@pytest.mark.parametrize(
    ("line", "said"),
    [
        (b'{"key": "a", "value": 1', "no JSON object on one line"),
        (b'{"key": "\xe9", "value": 1}', "not UTF-8"),
        (b"1", "no JSON object such as"),
        (b'[{"key": "a", "value": 1}]', "JSON array.*jq"),
        (b'[\n  {"key": "a", "value": 1}\n]', "JSON array.*jq"),
        (b'{"key": "a"}', "one of value"),
        (b'{"key": "a", "value": 1, "tll": 5}', "'tll' is no field"),
        (b'{"key": 1.5, "value": 1}', "key must be"),
        (b'{"key": "a", "value": null}', "None cannot be stored"),
        (b'{"key": "a", "value": NaN}', "not JSON compliant"),
        (b'{"key": "a", "text": "\\ud800"}', "surrogates"),
        (b'{"key": "a", "base64": "!"}', "not base64"),
        (b'{"key": "a", "value": 1, "ttl": "5"}', "ttl must be"),
        (b'{"key": "a", "value": ' + b"[" * 200_000, "nested too deeply"),
        (b'{"kvorum_export": 2}', "format 2"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_bad_line_is_named(line, said):
    """With its number and its cause."""
    with pytest.raises(LineError, match=f"line 3: .*{said}"):
        read(CLEAN.encode() + line + b"\n")


async def test_one_application_gets_its_keys_back(make_cluster, tmp_path):
    """From history and from a backup, with their times to live, while another one keeps what it wrote since."""
    cluster = make_cluster(nodes=1).alone()
    url = f"kvorum://{(await cluster.serve()).endpoint}"
    with kvorum.connect(url) as root, root.lease(100) as lease:
        shop, other = root / "shop", root / "shop2"
        fill(shop)
        other.set("k", 1)
        before = everything(shop)
        shop.set("worker", 1, lease=lease)
        done("snapshot", "save", tmp_path / "backup", "--url", url)
        saved = done("export", tmp_path / "saved", "--backup", tmp_path / "backup", "--subspace", "shop")
        assert "2,505 keys" in saved.stderr
        assert "1 that belong to leases" in saved.stderr
        shop.clear()
        shop.set("wrong", 1)
        other.set("k", 2)

        listed = done("export", "--url", f"{url}/shop", "--list-versions").stdout.splitlines()
        (version,) = (line.split()[1] for line in listed if "1 clear" in line)
        past = done("export", tmp_path / "past", "--url", f"{url}/shop", "--version", version)
        assert ("1 that belong to leases" in past.stderr, "cannot tell" in past.stderr) == (True, False)
        assert done("import", tmp_path / "past", "--url", f"{url}/shop").stdout == "imported 2,505 keys\n"
        assert shop.remove("wrong")
        assert 600 < shop.ttl(("session", "ana")) <= 1001
        assert everything(shop) == before

        shop.set("wrong", 1)
        for _ in range(2):
            done("import", tmp_path / "saved", "--url", url, "--subspace", "shop", "--replace")
            assert everything(shop) == before
        assert 600 < shop.ttl(("session", "ana")) <= 1001
        assert (shop.ttl("visits"), shop.increment("visits"), other.get("k")) == (math.inf, 8, 2)

        assert "no version" in command("export", "--url", url, "--version", str(2**55)).stderr
        old = command("export", str(tmp_path / "old"), "--url", url, "--version", "1")
        assert (old.returncode, "Export from a backup" in old.stderr) == (1, True)
        assert not (tmp_path / "old").exists()


def test_subspace_moves_to_another_database_and_name(tmp_path):
    """The file is private, and replaced only when asked."""
    file, old, new = tmp_path / "shop.jsonl", f"file:{tmp_path}/old", f"file:{tmp_path}/new"
    with kvorum.connect(old) as source, kvorum.connect(new) as target:
        fill(source / "shop")
        done("export", file, "--url", old, "--subspace", "shop")
        assert file.stat().st_mode & 0o777 == 0o600
        assert "--force" in command("export", str(file), "--url", old).stderr
        assert (
            json.loads(done("import", file, "--url", new, "--subspace", "a/b", "-o", "json").stdout)["imported"] == 2505
        )
        assert everything(target / "a" / "b") == everything(source / "shop")
        assert 600 < (target / "a" / "b").ttl(("session", "ana")) <= 1001


def test_key_that_has_run_out_does_not_come_back_for_ever(tmp_path):
    """Neither one that ran out before the export nor after it, unless the operator asks for that."""
    file, url = tmp_path / "export", f"file:{tmp_path}/db"
    with kvorum.connect(url) as db, db.watch("brief") as changes:
        db.set("brief", 1, ttl=0.1)
        db.set("long", 2, ttl=500)
        next(changes)
        version = changes.version
        assert next(changes).expired
        db.set("long", 2, ttl=500)
        lines = done("export", "--url", url, "--version", version).stdout.splitlines()
        assert json.loads(lines[1]) == {"key": "brief", "value": 1, "ttl": 0}
        earlier = time.strftime("%FT%TZ", time.gmtime(time.time() - 1000))
        first = json.dumps({"kvorum_export": 1, "time": earlier})
        file.write_text("\n".join([first, lines[1], '{"key": "long", "value": 2, "ttl": 500}', lines[-1]]))
        db.clear()
        assert "imported 0 keys; 2 had run out" in done("import", file, "--url", url).stdout
        done("import", file, "--url", url, "--keep-expired")
        assert (db.ttl("brief"), 200 < db.ttl("long") <= 501) == (None, True)
        done("import", file, "--url", url, "--persist")
        assert (db.ttl("brief"), db.ttl("long")) == (math.inf, math.inf)


def test_bad_file_changes_nothing(tmp_path):
    """Also with --replace. What only the cluster can refuse is named too."""
    file, url = tmp_path / "export", f"file:{tmp_path}/db"
    with kvorum.connect(url) as db:
        db.set_many({"a": 1, "b": 2})
        whole = done("export", "--url", url).stdout.encode()
        db.set_many({"a": 3, "c": 4})
        for data, said in (
            (whole[: whole.index(b'{"kvorum_end')], "cut short after line 3"),
            (whole + b"oops\n", "line 5"),
            (gzip.compress(whole), "compressed with gzip"),
            (b"", "it is empty"),
        ):
            file.write_bytes(data)
            refused = command("import", str(file), "--url", url, "--replace")
            assert (refused.returncode, said in refused.stderr) == (1, True), refused.stderr
        assert dict(db.items()) == {"a": 3, "b": 2, "c": 4}
        file.write_text(CLEAN + json.dumps({"key": "k" * 20_000, "value": 1}))
        assert "line 3: INVALID_KEY" in command("import", str(file), "--url", url).stderr
        assert dict(db.items()) == {"a": 3, "b": 2, "c": 4}


async def test_replace_deletes_nothing_if_the_file_is_above_a_limit_of_the_target(make_cluster, tmp_path):
    """Whichever limit, and however late in the file. What is just within them is imported."""
    limits = "max_key_bytes = 100\nmax_value_bytes = 1000\nmax_transaction_bytes = 1050\nmax_transaction_operations = 5"
    cluster = make_cluster(1, f"[limits]\n{limits}\n[quota]\nsoft_limit_bytes = 2_000_000")
    url, file = f"kvorum://{(await cluster.serve()).endpoint}/shop", tmp_path / "export"

    def replace(*lines):
        file.write_text("".join(json.dumps(line) + "\n" for line in lines))
        return command("import", str(file), "--url", f"{url}?values=bytes", "--replace")

    good = [{"key": number, "value": 1} for number in range(1001)]
    long, large = {"key": "k" * 92, "text": ""}, {"key": "a", "text": "x" * 1000}
    header = {"kvorum_export": 1, "time": "2026-01-01", "subspace": "shop", "family": "f" * 256}
    with kvorum.connect(url) as db:
        db.set("old", 1)
        for lines, said in (
            ([long | {"key": "k" * 93}], "line 1002: INVALID_KEY"),
            ([large | {"text": "x" * 1001}], "line 1002: TOO_LARGE"),
            ([long, large, {"key": "k" * 80, "text": "x" * 990}], "line 1004: TOO_LARGE"),
            ([header, long, {"kvorum_end": 1}], "line 1003"),
            ([large] * 2001, "quota"),
        ):
            refused = replace(*good, *lines)
            assert (refused.returncode, said in refused.stderr) == (1, True), refused.stderr
            assert [*db.keys()] == ["old"]
        assert replace(*good[:20], long, large).stdout == "imported 22 keys\n"
        assert db.count() == 22


@pytest.mark.extended
def test_export_says_which_lifetimes_a_restarted_node_cannot_tell(tmp_path):
    """Their lines are marked, and the import keeps them, since most keys have none."""
    file, url = tmp_path / "export", f"file:{tmp_path}/db"
    with kvorum.connect(url) as db:
        db.set_many({"deleted": 1, "kept": 2})
        with db.watch() as changes:
            version = changes.version
        db.delete("deleted")
    assert "1 of them have been deleted since" in done("export", file, "--url", url, "--version", version).stderr
    assert file.read_text().splitlines()[1:3] == ['{"key":"deleted","value":1,"ttl":null}', '{"key":"kept","value":2}']
    assert '1 keys with "ttl":null' in done("import", file, "--url", url).stderr
    with kvorum.connect(url) as db:
        assert db.ttl("deleted") == math.inf


def test_changes_have_a_key_that_left_its_lease(tmp_path):
    """That is no write. The earlier export may itself hold only changes."""
    old, new = f"file:{tmp_path}/old", f"file:{tmp_path}/new"

    def copy(name, *more):
        said = done("export", tmp_path / name, "--url", old, *more).stderr
        done("import", tmp_path / name, "--url", new)
        return said

    with kvorum.connect(old) as source, kvorum.connect(new) as target, source.lease(100) as lease:
        source.set("unchanged", 0)
        source.set("first", 1, lease=lease)
        source.set("second", 2, lease=lease)
        copy("all")
        source.persist("first")
        copy("more", "--changes-since", tmp_path / "all")
        assert dict(target.items()) == {"unchanged": 0, "first": 1}
        source.persist("second")
        assert "exported 1 keys" in copy("rest", "--changes-since", tmp_path / "more")
        assert dict(target.items()) == dict(source.items())


def test_subspace_moves_as_its_page_says(tmp_path):
    """Only what has changed is copied during the pause, and the copy equals the original."""
    page = (Path(__file__).parents[3] / "docs/operations/undo.md").read_text()
    lines = re.findall(r"^    kvorum (..port) (\S+) (.*)", page, re.MULTILINE)
    old, new = f"file:{tmp_path}/old", f"file:{tmp_path}/new"

    def run(verb, file, rest):
        rest = rest.replace("$OLD", f"{old} --subspace shop").replace("$NEW", f"{new} --subspace shop")
        return done(verb, tmp_path / file, *rest.replace("all.jsonl", str(tmp_path / "all.jsonl")).split())

    with kvorum.connect(old) as source, kvorum.connect(new) as target, source.lease(100) as lease:
        shop, moved = source / "shop", target / "shop"
        fill(shop)
        shop.set("kept", 1, ttl=1000)
        shop.set("ends", 1)
        run(*lines[0]), run(*lines[1])
        shop.increment("visits")
        shop.remove(("item", 7))
        shop.set(("item", 8), "leased", lease=lease)
        shop.set("new", 1, ttl=2000)
        shop.expire(("session", "ana"), 5000)
        shop.persist("kept")
        shop.expire("ends", 3000)
        source.set("other", 1)
        assert "exported 7 keys" in run(*lines[2]).stderr
        run(*lines[3])
        assert 2000 < moved.ttl("ends") < 3001
        shop.remove(("item", 8))
        assert everything(moved) == everything(shop)
        assert (moved.ttl("kept"), moved.ttl("new") < 2001, moved.ttl(("session", "ana")) > 4000) == (math.inf, 1, 1)

        rest, since = tmp_path / "rest.jsonl", ["--url", old, "--changes-since", str(tmp_path / "rest.jsonl")]
        assert "--replace would delete" in command("import", str(rest), "--url", new, "--replace").stderr
        assert "no earlier export of these keys" in command("export", *since).stderr
        shop.clear()
        assert "was cleared" in command("export", *since, "--subspace", "shop").stderr

        head = {"kvorum_export": 1, "time": "2020-01-01T00:00:00Z", "since": 1}
        rest.write_text("\n".join(map(json.dumps, [head, {"key": "kept", "value": 2, "ttl": 5}, {"kvorum_end": 1}])))
        run(*lines[3])
        assert moved.get("kept") is None
