"""What programs and stored data rely on from 0.3.0 on. The frameworks name the other methods, and test them."""

import importlib
import math
import pickle
import re
import struct
import subprocess
import sys
import time
import tomllib
from pathlib import Path

import pytest
from django.test import override_settings
from limits.storage import SCHEMES

from kvorum_client._sharing.databases import _databases
from kvorum_client.backends.cache import CacheStats
from kvorum_client.backends.django import KvorumCache, LockError, SessionStore
from kvorum_client.backends.key_value import KvorumStore
from kvorum_client.backends.langgraph import KvorumSaver
from kvorum_client.backends.limits import AsyncKvorumStorage, KvorumStorage


@pytest.mark.parametrize(
    ("kind", "module"), [(CacheStats, "_sweeper"), (LockError, "_lock"), (SessionStore, "_django_sessions")]
)
def test_classes_are_pickled_as_before(kind, module):
    """Stored pickles name these paths."""
    pickled = f"ckvorum_client.backends.{module}\n{kind.__name__}\np0\n.".encode()
    assert pickle.dumps(kind, 0) == pickled
    assert pickle.loads(pickled) is kind


def test_django_back_end_is_imported_before_the_settings_exist(monkeypatch):
    """A script imports first, and calls ``settings.configure`` later."""
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    subprocess.run([sys.executable, "-c", "import kvorum_client.backends.django"], check=True)


def test_schemes_are_kept():
    """They stand in settings."""
    for scheme in ("kvorum", "kvorums", "kvorum+file", "kvorum+memory", "kvorum+env"):
        assert (SCHEMES[scheme], SCHEMES[f"async+{scheme}"]) == (KvorumStorage, AsyncKvorumStorage)


@pytest.mark.parametrize("extra", ["django", "key-value", "langgraph", "limits"])
def test_a_back_end_without_its_framework_names_its_extra(extra, monkeypatch):
    """And there is such an extra."""
    module = extra.replace("-", "_")
    for name in [name for name in sys.modules if name.partition(".")[0] == module]:
        monkeypatch.setitem(sys.modules, name, None)
    monkeypatch.delitem(sys.modules, f"kvorum_client.backends.{module}")
    with pytest.raises(ImportError, match=re.escape(f"pip install '.[{extra}]'")):
        importlib.import_module(f"kvorum_client.backends.{module}")
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text())["project"]
    assert extra in project["optional-dependencies"]


async def test_stored_data_is_read(kvorum_db, monkeypatch):
    """Keys and bytes as 0.3.0 writes them."""
    monkeypatch.setitem(_databases, "memory:", kvorum_db)
    whole, split = (struct.pack("<?d", is_split, math.inf) for is_split in (False, True))
    upload, pickled, end = b"u" * 16, pickle.dumps("cached"), int(time.time()) + 1000
    checkpoint = b'{"id":"c1","channel_versions":{"log":"1"}}'
    backend = {"BACKEND": "kvorum_client.backends.django.KvorumCache", "LOCATION": "memory:"}
    with override_settings(CACHES={"default": backend}):
        session = SessionStore("session1")
    stored = {
        ("django-cache", "value", ":1:page"): split + upload + b"\2\0\0\0",
        ("django-cache", "chunks", ":1:page", upload, 0): pickled[:5],
        ("django-cache", "chunks", ":1:page", upload, 1): pickled[5:],
        ("django-sessions", "", "value", "session1"): whole + session.encode({"user": "ana"}).encode(),
        ("key-value", "value", "carts", "ana"): whole + b'{"value": {"n": 1}, "version": 1}',
        ("langgraph", "value", "checkpoint", "chat", "", "c1"): (
            whole + b'[null, [["json", %d], ["json", 2]]]\n%b{}' % (len(checkpoint), checkpoint)
        ),
        ("langgraph", "value", "channel", "chat", "", "log", "1"): whole + b'[null, [["bytes", 2]]]\nhi',
        ("langgraph", "value", "write", "chat", "", "c1", "task", 1): (
            whole + b'[["", [[0, "log"], [1, "next"]]], [["bytes", 1], ["bytes", 2]]]\nabc'
        ),
    }
    kvorum_db.with_codec("bytes").set_many(stored)
    counts = {"count": 3, "end": end * 10**6, ("hits", (end - 1000) * 10**6): [2, 6], int(time.time() // 10**9): 5}
    (kvorum_db / "limits" / "ana").set_many(counts)

    assert (KvorumCache("memory:", {}).get("page"), session["user"]) == ("cached", "ana")
    assert await KvorumStore(kvorum_db).get("ana", collection="carts") == {"n": 1}
    found = KvorumSaver(kvorum_db).get_tuple({"configurable": {"thread_id": "chat"}})
    assert found.checkpoint["channel_values"] == {"log": b"hi"}
    assert found.pending_writes == [("task", "log", b"a"), ("task", "next", b"bc")]
    storage = KvorumStorage("kvorum+memory:")
    assert (storage.get("ana"), storage.get_expiry("ana")) == (3, end)
    assert storage.get_moving_window("ana", 10, 1000) == (end - 1000, 4)
    assert storage.get_sliding_window("ana", 10**9)[2] == 5
