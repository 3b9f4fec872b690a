"""`Database` and `AsyncDatabase` are one thing with two faces, and URLs and values say what they mean."""

from __future__ import annotations

import inspect
import re
import subprocess
import sys
from typing import Any

import pytest

import kvorum
from kvorum_client.database import Transaction, transactional
from kvorum_client.database.opening.url import Address, parse
from kvorum_client.database.values.codecs import codec_named

PAIRS = sorted(name.removeprefix("Async") for name in kvorum.__all__ if name.startswith("Async"))
OF_ONE_FACE = {"db", "transaction", "changes", "client", "space", "codec", "beyond", "name_conflict"}
"""A blocking object's async twin, and what is reached through that."""


def members(face: type) -> dict[str, Any]:
    """Public names, with the name, kind and default of each parameter. Programs construct only recipes."""
    special = {"__truediv__", "__init__"} if "recipes" in face.__module__ else {"__truediv__"}
    found = {
        name: [(each.name, each.kind, each.default) for each in inspect.signature(member).parameters.values()]
        if callable(member)
        else "attribute"
        for name, member in inspect.getmembers(face)
        if name in special or not name.startswith("_")
    }
    assigned = dict.fromkeys(re.findall(r"self\.([a-z]\w*) = ", inspect.getsource(face)), "attribute")
    return {name: member for name, member in (assigned | found).items() if name not in OF_ONE_FACE}


@pytest.mark.parametrize("name", PAIRS)
def test_both_faces_have_the_same_members(name: str) -> None:
    """Whoever knows one knows the other."""
    blocking = members(getattr(kvorum, name))
    if name in {"Lease", "Lock"}:
        del blocking[name.lower()]  # its twin
    assert blocking == members(getattr(kvorum, f"Async{name}"))


def test_both_faces_connect_alike() -> None:
    """With the same defaults."""
    assert inspect.signature(kvorum.connect).parameters == inspect.signature(kvorum.connect_async).parameters


def test_kvorum_is_the_way_in() -> None:
    """The package brings the client when it is asked for it, and nothing that does not exist."""
    assert issubclass(kvorum.ConflictError, kvorum.KvorumError)
    with pytest.raises(AttributeError, match="no attribute 'Conect'"):
        kvorum.Conect  # noqa: B018


@pytest.mark.slow
def test_import_brings_little() -> None:
    """Thrift and what it needs take longer than the rest, so they wait until somebody connects."""
    program = "import sys, kvorum; kvorum.connect; print(*{'thriftpy2', 'ply', 'urllib.request'} & {*sys.modules})"
    shown = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert not shown.stdout.split()


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("kvorum://a", Address(("a:9090",))),
        ("kvorum://a,b:1/app/x%2Fy/", Address(("a:9090", "b:1"), None, ("app", "x/y"))),
        ("kvorum://[::1],[::1]:2", Address(("[::1]:9090", "[::1]:2"))),
        ("kvorum://a?consistency=local&timeout=2.5", Address(("a:9090",), consistency="local", timeout_s=2.5)),
        ("kvorum://a?max_age=0.5", Address(("a:9090",), max_age_s=0.5)),
        ("kvorum://a?values=str", Address(("a:9090",), values="str")),
        ("file:/var/data", Address(directory="/var/data")),
        ("memory:", Address()),
    ],
)
def test_url_says_where_and_what(url: str, address: Address) -> None:
    """Hosts without a port have the usual one; each part of the path is one element of every key."""
    assert parse(url) == address


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        ("", "set KVORUM_URL"),
        ("localhost:9090", "write kvorum://"),
        ("redis://a", "write kvorum://"),
        ("kvorum:///app", "names no host"),
        ("kvorum://a/app,b/app", "Hosts stand before the path"),
        ("kvorum://a/app&timeout=1", "write %26"),
        ("kvorum://me:secret@a", "put a token into a file"),
        ("file:", "names no directory"),
        ("memory:x", "write kvorum://"),
        ("kvorum://a?timeout=soon", "timeout=soon is not a number of seconds"),
        ("kvorum://a?consistency=foo", "there are read_index, leader, local"),
        ("kvorum://a?time_out=5", "unknown option 'time_out'; there are consistency, max_age, strategy,"),
        ("kvorum://a?timeout=0", "leaves no time"),
        ("kvorum://a?max_age=-1", "max_age=-1 is not a number of seconds"),
        ("kvorum://a?max_age=1&consistency=local", "exclude each other"),
    ],
)
def test_bad_url_names_its_mistake(url: str, cause: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """And shows no password."""
    monkeypatch.delenv("KVORUM_URL", raising=False)
    with pytest.raises(ValueError, match=cause) as raised:
        parse(url)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    "value", ["é\0", 0, 1, -1, 255, (1 << 63) - 1, -(1 << 63), 1 << 70, 1.5, True, [1, {"a": None}]]
)
def test_json_values_come_back_as_they_were(value: Any) -> None:
    """Integers too, which are stored so that the cluster can add to them."""
    codec = codec_named("json")
    back = codec.decode(codec.encode(value))

    assert (back, type(back)) == (value, type(value))


def test_json_text_is_never_taken_for_an_integer() -> None:
    """Texts of eight bytes are the ones that could be."""
    codec = codec_named("json")
    for value in ("123456", [1, 2, 3], 1234567.5, 12345678, int.from_bytes(b"12345678", "little")):
        assert codec.decode(codec.encode(value)) == value


def test_codecs_refuse_what_they_cannot_keep() -> None:
    """At the call, with the way out."""
    for name, value, cause in (
        ("json", None, "delete the key"),
        ("json", b"x", "convert it first"),
        ("str", 1, "values are strings"),
        ("bytes", "x", "values are bytes"),
    ):
        with pytest.raises(TypeError, match=cause):
            codec_named(name).encode(value)
    with pytest.raises(ValueError, match="not JSON"):
        codec_named("json").decode(b"\x00\x01")
    with pytest.raises(ValueError, match="there are json, str, bytes"):
        codec_named("yaml")


def test_transactional_refuses_generators() -> None:
    """Their body would run after the commit."""
    with pytest.raises(TypeError, match="return a list"):

        @transactional
        def rows(tr: Transaction) -> Any:
            yield tr.get("x")


def test_transactional_needs_a_database() -> None:
    """A call without one would run without a transaction."""

    class Shop:
        @transactional
        def sell(self, tr: Transaction) -> int:
            return tr.add("sold")

    with pytest.raises(TypeError, match="call it with a database"):
        Shop().sell(3)  # type: ignore[arg-type]
