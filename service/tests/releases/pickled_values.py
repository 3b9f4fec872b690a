"""Prints, as JSON, a pickle of each public value class of a release, and what the value shows."""

import dataclasses
import inspect
import json
import pickle

import kvorum
import kvorum_client


def shown(value):
    """Its public data, as text."""
    attributes = {name: getattr(value, name) for name in dir(value) if not name.startswith("_")}
    found = {name: repr(each) for name, each in attributes.items() if not callable(each)}
    return found | ({"items()": repr(dict(value))} if isinstance(value, kvorum.MirrorSnapshot) else {})


def public_classes():
    """By the name under which a program imports them."""
    named = {
        f"{module.__name__}.{name}": getattr(module, name)
        for module in (kvorum, kvorum_client)
        for name in module.__all__
    }
    return {name: each for name, each in named.items() if inspect.isclass(each)}


def built():
    member = kvorum_client.Member(0, "a:1", "a:2", voter=True, last_contact_ms=5)
    node = kvorum_client.NodeHealth(
        0, "a:1", "healthy", is_leader=True, last_seen_timestamp=1, term=2, uptime_seconds=3
    )
    return [
        member,
        node,
        kvorum_client.NodeStatus("a:1", 0, "leader", 2, 0, "a:1", 9, 8, 7, (member,), "any", 3),
        kvorum_client.ClusterHealth((node,), 1, 1, node, "healthy", 2),
        kvorum_client.KeyValue(b"key", b"value"),
        kvorum_client.LeaseInfo(7, 1.5, 2),
        kvorum_client.Tls(),
        kvorum_client.WatchEvent(7, "set", None, b"key", b"value"),
        kvorum_client.WatchRange(b"a", b"b"),
        kvorum.Leader("ana", 7),
        kvorum.LockHolder("ana", 7),
        kvorum.Page([{"id": 7}], "cursor"),
        kvorum.Problem("duplicate", 7, ("email",), "record 3 has that value"),
        kvorum.Subspace(("shop", 7)),
        kvorum.Versionstamp(bytes(range(10)), 1),
        kvorum.WorkerInfo("7", "ana", ("default",), 2, 1.5, alive=True),
    ]


def returned(db):
    with db.watch("key") as changes, kvorum.Queue(db, "mail") as queue:
        db.set("key", {"cart": ["tea", 2]})
        queue.put("letter")
        found = [next(changes), queue.stats()]
        queue.fail(queue.take(), "no address", retry=False)
        found += queue.dead()
    app = kvorum.Tasks(db)
    add = app.task(name="add")(lambda a, b: a + b)
    app.set_schedule("hourly", add, every=3600, args=(1, 2))
    found += [add.enqueue(1, 2).info(), app.queue("default").stats(), *app.list_schedules()]
    flags = db / "flags"
    flags.set_many({"a": 1, "b": 2})
    with flags.mirror() as mirror, flags.commits() as feed:
        return [*found, next(feed), mirror.snapshot(), kvorum.RateLimiter(db, "api", 5, per=60).hit("ana")]


def main():
    classes = public_classes()
    errors = [each("what went wrong") for each in set(classes.values()) if issubclass(each, BaseException)]
    with kvorum.connect("memory:?timeout=120") as db:
        values = {type(each): each for each in (*errors, *built(), *returned(db))}
    missing = [
        name
        for name, each in classes.items()
        if (issubclass(each, tuple) or dataclasses.is_dataclass(each)) and each not in values
    ]
    assert not missing, f"add a value of {missing}"
    pickles = {
        name: {"pickle": pickle.dumps(values[each]).hex(), "shows": shown(values[each])}
        for name, each in classes.items()
        if each in values
    }
    print(json.dumps(pickles, indent=1))  # noqa: T201


if __name__ == "__main__":
    main()
