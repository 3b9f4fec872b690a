"""The orderly stop of an embedded node, if it hangs or meets a new connection."""

import asyncio

import kvorum
from kvorum.app.node import Node
from kvorum.embedded import node as embedded
from kvorum.embedded.owner_socket import dial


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


def test_close_leaves_no_connection_half_accepted(tmp_path, monkeypatch):
    """The program would print "Task was destroyed but it is pending" if another process dials at that moment."""
    db = kvorum.connect(f"file:{tmp_path}")
    node, stop, left = embedded._nodes[tmp_path], Node.stop, []
    stop_sharing = node._stop_sharing

    def dial_and_stop_sharing():
        monkeypatch.setattr(node, "_stop_sharing", stop_sharing)
        with dial(tmp_path / embedded.NODE):
            node._listener._accept()
        stop_sharing()

    monkeypatch.setattr(node, "_stop_sharing", dial_and_stop_sharing)
    monkeypatch.setattr(Node, "stop", lambda self: (left.append(len(node._listener.adopting)), stop(self))[1])
    db.close()

    assert left == [0]
