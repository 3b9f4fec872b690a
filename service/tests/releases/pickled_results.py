"""Prints a pickle of the results that a release gives, in hexadecimal. Any release runs this file."""

import pickle

import kvorum
from kvorum_client import results

member = results.Member(0, "a:1", "a:2", voter=True, last_contact_ms=5)
node = results.NodeHealth(0, "a:1", "healthy", is_leader=True, last_seen_timestamp=1, term=2, uptime_seconds=3)
found = {
    "status": results.NodeStatus("a:1", 0, "leader", 2, 0, "a:1", 9, 8, 7, (member,), "any", 3),
    "health": results.ClusterHealth((node,), 1, 1, node, "healthy", 2),
}
if hasattr(kvorum, "Queue"):
    from kvorum_client.database.url import parse

    found["url"] = parse("kvorum://a:1/shop")
    with kvorum.connect("memory:?timeout=120") as db:
        with kvorum.Queue(db, "mail") as queue:
            queue.put("letter")
            found["queue"] = queue.stats()
            queue.fail(queue.take(), "no address", retry=False)
            (found["dead"],) = queue.dead()
        found["hit"] = kvorum.RateLimiter(db, "api", 5, per=60).hit("ana")
        if hasattr(kvorum, "Tasks"):
            found["job"] = kvorum.Tasks(db).task(name="add")(lambda a, b: a + b).enqueue(1, 2).info()
        if hasattr(db, "mirror"):
            flags = db / "flags"
            flags.set_many({"a": 1, "b": 2, "c": 3})
            with flags.mirror() as mirror:
                flags.delete("b")
                mirror.refresh()
                found["mirror"] = mirror.snapshot()
print(pickle.dumps(found).hex())  # noqa: T201
