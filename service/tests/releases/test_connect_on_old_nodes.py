"""What `connect` has gained without a new request works with a real node of 0.2.0."""

from __future__ import annotations

from datetime import timedelta

import pytest

import kvorum
from tests.releases.released import SECOND, alone


@pytest.mark.extended
def test_calls_made_of_old_requests_need_no_upgrade(make_cluster) -> None:
    """The others say that they do."""
    with kvorum.connect(alone(make_cluster(1), SECOND), codec="cbor") as db:
        assert db.ping()
        db.set_many({"a:1": b"x", "a:2": {1}, "a:3": 3, "b": 4}, ttl=timedelta(minutes=5))
        db.delete_many(["a:3"])
        with db.watch(prefix="a:", initial=True) as changes:
            db.clear(prefix="a:2")
            assert [next(changes).value for _ in range(3)] == [b"x", {1}, None]
        key = db.set_versionstamped_key("log", "up")
        assert db.run(lambda tr: tr.snapshot.items(begin="b")) == [("b", 4), (key, "up")]
        lock = db.lock("job")
        assert lock.acquire(blocking=False)
        assert db.lock("job").holder().token == lock.token
        lock.release()
        with pytest.raises(kvorum.KvorumError, match="upgrade all members"):
            db.increment("b")
