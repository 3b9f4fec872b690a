"""An embedded node whose orderly stop hangs."""

import asyncio

import kvorum
from kvorum.app.node import Node
from kvorum.embedded import node as embedded


def test_close_that_hangs_is_cut_short_and_loses_nothing(tmp_path, monkeypatch):
    """The directory is free afterwards."""
    db = kvorum.connect(f"file:{tmp_path}")
    db.set("key", 1)
    with monkeypatch.context() as patch:
        patch.setattr(embedded, "CLOSE_S", 0.01)
        patch.setattr(Node, "stop", lambda _: asyncio.Event().wait())
        db.close()

    with kvorum.connect(f"file:{tmp_path}") as again:
        assert again.get("key") == 1
