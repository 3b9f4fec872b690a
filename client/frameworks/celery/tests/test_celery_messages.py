"""The broker as kombu's programs see it."""

import contextlib
import math
import os
import queue
import threading
import time
from functools import partial

import pytest
from celery.contrib.migrate import republish
from kombu import Connection, Exchange, Queue
from kombu.exceptions import ConnectionError as ConnectionLost
from kombu.exceptions import OperationalError

import kvorum
from kvorum_client import HistoryGoneError, OutcomeUnknownError, Transaction, Watch
from kvorum_client._base.reserve import Reserved
from kvorum_client.celery import _line, _moved, _publishing, _urls
from kvorum_client.celery import stored as celery_stored
from kvorum_client.celery.stored import Store


def until(look, what):
    for _ in range(6000):
        if look():
            return
        time.sleep(0.01)
    pytest.fail(f"no {what} within a minute")


@pytest.fixture
def connect(url):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(Connection(url, transport_options=options))


def named(name, **options):
    return Queue(name, Exchange(name), name, **options)


def send(connection, name, *bodies, **options):
    for body in bodies:
        connection.Producer().publish(body, routing_key=name, declare=[named(name)], **options)


def take(connection, name="q"):
    return named(name)(connection.default_channel).get()


def consume(connection, *queues, prefetch=None, **options):
    """The list that `drain` fills."""
    got = []
    queues = [named(each) if isinstance(each, str) else each for each in queues]
    connection.Consumer(queues, on_message=got.append, prefetch_count=prefetch, **options).consume()
    return got


def drain(connection, got, number):
    while len(got) < number:
        connection.drain_events(timeout=60)
    return [message.payload for message in got]


def listen(connection):
    with contextlib.suppress(TimeoutError):
        connection.drain_events(timeout=0.02)


def stored(connection, method, *arguments, **options):
    return connection.transport.link.call(lambda store: method(store, *arguments, **options))


def counts(connection, name="q"):
    return stored(connection, Store.survey, name)[:3]


def line(url, name="q"):
    return [key[-1] for key in _urls.database(url).keys(("queue", name, celery_stored.LINE))]


def die(connection):
    """End a consumer as a kill does: it stops, and its lease ends."""
    pump = vars(connection.transport).pop("pump")
    for end in pump._ends:
        end()
    for channel in connection.transport.channels:
        channel.held.clear()
    pump.link.bridge.call(pump.link.client.revoke_lease(pump.life.lease))


def test_order_is_by_priority_and_then_by_arrival(connect):
    """As on Redis, 0 is first, and a priority beyond 9 counts as 9."""
    connection = connect()
    for body, priority in enumerate((5, 0, 200, 5, None, 9)):
        send(connection, "q", body, priority=priority)
    assert drain(connection, consume(connection, "q"), 6) == [1, 4, 0, 3, 2, 5]


@pytest.mark.parametrize(("strategy", "order"), [("round_robin", "!baba"), ("priority", "!bbaa"), ("sorted", "!aabb")])
def test_options_of_redis_order_the_queues_or_do_no_harm(connect, strategy, order):
    """A priority comes before the order of the queues."""
    connection = connect(queue_order_strategy=strategy, visibility_timeout=1, priority_steps=[0, 5], sep=":")
    for name in "aabb":
        send(connection, name, name, priority=1)
    send(connection, "a", "!")
    got = consume(connection, "b", "a")
    assert "".join(drain(connection, got, 5)) == order


def test_a_prefix_separates_applications(connect):
    """Each has its own queue of the same name."""
    shop, blog = connect(global_keyprefix="shop:"), connect(global_keyprefix="blog:")
    send(shop, "q", 1)
    assert (take(blog), take(connect()), take(shop).payload) == (None, None, 1)


def test_exchanges_route_by_stored_bindings(connect):
    """The sender has declared no queue. An unbound queue gets nothing."""
    channel, sender = connect().default_channel, connect()
    topic, direct = Exchange("t", "topic"), Exchange("d")
    bindings = {"all": (topic, "#"), "eu": (topic, "eu.*"), "one": (direct, "k"), "two": (direct, "k")}
    queues = {name: Queue(name, *binding)(channel) for name, binding in bindings.items()}
    for each in queues.values():
        each.declare()
    for exchange, key in (topic, "eu.de"), (topic, "us.ny"), (direct, "k"), (direct, "other"):
        sender.Producer().publish(key, exchange=exchange.name, routing_key=key)
    queues["two"].queue_unbind()
    sender.Producer(exchange=direct).publish("again", routing_key="k")
    found = {name: [message.payload for message in iter(each.get, None)] for name, each in queues.items()}
    assert found == {"all": ["eu.de", "us.ny"], "eu": ["eu.de"], "one": ["k", "again"], "two": ["k"]}


def test_a_fan_out_reaches_every_listener_in_order(connect):
    """A routing key selects, as for Celery's gossip. The sender knows only the exchange's name."""
    exchange, first, second = Exchange("news", "fanout"), connect(), connect()
    everything = consume(first, Queue("a", exchange, "#"), no_ack=True)
    some = consume(second, Queue("b", exchange, "worker.#"))
    keys = ["worker.up", "task.sent", "worker.up", "worker.down"]
    for number, key in enumerate(keys):
        connect().Producer().publish(number, exchange="news", routing_key=key)
    assert (drain(first, everything, 4), drain(second, some, 3)) == ([0, 1, 2, 3], [0, 2, 3])
    some[0].ack()


def test_prefetch_bounds_what_is_held_and_can_be_raised(connect):
    """An ack makes room too."""
    connection = connect()
    send(connection, "q", *range(9))
    got = consume(connection, "q", prefetch=2)
    drain(connection, got, 2)
    listen(connection)
    assert counts(connection) == (7, 2, 0)
    connection.default_channel.basic_qos(0, 5)
    got[1].ack(multiple=True)
    assert drain(connection, got, 7) == [*range(7)]
    assert counts(connection) == (2, 5, 0)


def test_a_message_is_held_until_it_is_settled_or_its_connection_closes(connect):
    """It then goes back to its old place. A rejected one is dropped."""
    first, second = connect(), connect()
    simple = first.SimpleQueue("q")
    for body in "abc":
        simple.put(body)
    assert (simple.get_nowait().payload, len(simple)) == ("a", 2)
    take(second).reject()
    assert simple.get(timeout=60).payload == "c"
    with pytest.raises(queue.Empty):
        second.SimpleQueue("q").get_nowait()
    first.close()
    assert [message.payload for message in iter(partial(take, second), None)] == ["a", "c"]


def test_requeued_messages_go_to_the_end(connect):
    """As on Redis, so that they hold up no others. Here two share a commit."""
    connection = connect()
    send(connection, "q", *"abc")
    got = consume(connection, "q", prefetch=2)
    drain(connection, got, 2)
    connection.default_channel._is_workers = True  # which does not wait for each commit
    for message in got[:2]:
        message.requeue()
    got[1].channel.basic_qos(prefetch_count=3)
    assert drain(connection, got, 5) == [*"abcab"]
    assert got[-1].delivery_info["redelivered"]
    assert counts(connection) == (0, 3, 0)


def test_a_consumer_whose_keys_were_cleared_is_still_outlived(connect, url):
    """Tests and operators clear a subspace while workers run."""
    first, db = connect(), _urls.database(url)
    assert take(first) is None
    db.clear()
    until(lambda: db.count("consumer") == 2, "new registration")
    send(first, "q", "a")
    assert take(first)
    die(first)
    until(partial(take, connect()), "return")


@pytest.mark.parametrize("lease", [0, math.nan, 1e9, "2000w", "soon"])
def test_an_impossible_lease_is_refused(connect, lease):
    """A worker would otherwise look ready, and take nothing."""
    with pytest.raises(ValueError, match="a second to a year"):
        consume(connect(lease=lease), "q")


def test_a_program_that_is_busy_gives_back_what_it_has_not_seen(connect):
    """So a solo worker keeps no task from idle workers."""
    connection = connect()
    send(connection, "q", *range(4))
    drain(connection, consume(connection, "q", prefetch=4), 1)
    until(lambda: counts(connection) == (3, 1, 0), "return")
    assert "redelivered" not in take(connect()).delivery_info


def test_idle_consumers_take_turns_and_only_a_few_look(connect, url, monkeypatch):
    """As on Redis, the one that has waited longest gets the message."""
    monkeypatch.setattr(_line, "PATIENCE_S", 600)
    monkeypatch.setattr(_line.random, "uniform", lambda *_: 600)
    connections, gots = [connect() for _ in range(8)], []
    for each in connections:
        gots.append(consume(each, "q", prefetch=4))
        listen(each)
        until(lambda: len(line(url)) == len(gots), "place")
    looks, look = [], _line.Line.look
    monkeypatch.setattr(_line.Line, "look", lambda *each, **named: looks.append(1) or look(*each, **named))
    for number in range(24):
        if number == 8:
            looks.clear()
        send(connections[0], "q", number)
        assert drain(connections[number % 8], gots[number % 8], number // 8 + 1)[-1] == number
        listen(connections[number % 8])
    assert len(looks) <= 4 * 16


@pytest.mark.parametrize("frozen", [1, 3])
def test_consumers_that_stand_still_are_passed_over(connect, url, frozen):
    """Their leases last."""
    db, connection = _urls.database(url), connect()
    for number in range(frozen):
        db.set(("queue", "q", celery_stored.LINE, number, "frozen"), b"")
    got = consume(connection, "q")
    listen(connection)
    until(lambda: len(line(url)) == frozen + 1, "place")
    send(connection, "q", "a")
    assert drain(connection, got, 1) == ["a"]
    assert "frozen" not in line(url)


def test_busy_consumers_share_a_backlog(connect):
    """Each message is delivered once."""
    send(connect(), "q", *range(120))
    seen = []

    def work(connection):
        got = consume(connection, "q", prefetch=4)
        while len(seen) < 120:
            listen(connection)
            while got:
                seen.append(got[0].payload)
                got.pop(0).ack()

    threads = [threading.Thread(target=work, args=(connect(),), daemon=True) for _ in range(4)]
    [each.start() for each in threads]
    [each.join(120) for each in threads]
    assert (sorted(seen), counts(connect())) == ([*range(120)], (0, 0, 0))


def test_a_killer_is_set_aside_without_its_neighbours(connect, monkeypatch, caplog):
    """Each consumer dies with all that it may hold. An operator can return the message."""
    monkeypatch.setattr(_line.random, "uniform", lambda *_: 0)
    operator = connect()
    send(operator, "q", "countdown", headers={"eta": "2999-01-01T00:00:00+00:00"})
    send(operator, "q", "killer", "neighbour", headers={"task": "jobs.it"})
    for death in range(1, celery_stored.DEATHS_MAX + 1):
        consumer = connect()
        got = consume(consumer, "q", prefetch=4)
        drain(consumer, got, 3 if death <= celery_stored.SUSPECT else 2)
        listen(consumer)
        die(consumer)
        assert take(operator, "other") is None  # now it is a consumer, and looks after the dead
        until(lambda: counts(operator)[1] == 0, "return")
    assert counts(operator) == (2, 0, 1)
    [entry] = stored(operator, Store.aside, "q")
    assert (entry.task, entry.why) == ("jobs.it", "5 workers died while they held it")
    until(lambda: "kvorum queue dead q --celery" in caplog.text, "line in the log")
    assert caplog.text.count(f"jobs.it[]: {entry.why}") == 1
    assert [stored(operator, Store.release, entry, drop=False) for _ in range(2)] == [True, False]
    assert [each.payload for each in iter(partial(take, operator), None)] == ["countdown", "killer", "neighbour"]


def rewrite_waiting(url, change):
    """Replace each waiting entry of the queue q by what ``change`` makes of it."""
    db = _urls.database(url)
    for key, value in [*db.items(("queue", "q", celery_stored.READY))]:
        entry = change(celery_stored.entry_of((key[1], *key[3:]), value))
        db.delete(key)
        db.set(("queue", "q", celery_stored.READY, *entry.place[1:]), entry.value())


def test_a_suspect_holds_up_only_other_suspects(connect, url, caplog):
    """However many of them stand before a fresh message."""
    connection = connect()
    send(connection, "q", *range(12), headers={"task": "jobs.it"})
    rewrite_waiting(url, lambda entry: entry._replace(deaths=celery_stored.SUSPECT))
    send(connection, "q", "fresh")
    got = consume(connection, "q", prefetch=3)
    assert drain(connection, got, 2) == [0, "fresh"]
    listen(connection)
    assert counts(connection) == (11, 2, 0)
    assert "3 workers have died with the message jobs.it[]" in caplog.text
    got[0].ack()
    assert drain(connection, got, 3)[-1] == 1


def test_moved_messages_stay_before_new_ones(connect, url, monkeypatch):
    """An import keeps the stamps of a younger cluster: of waiting and held messages, and of dead letters."""
    monkeypatch.setattr(_moved, "PAGE", 2)
    connection, db = connect(), _urls.database(url)
    send(connection, "q", "held", "dead", "a", "b", "c")
    send(connection, "q", "later", priority=1)

    def younger(entry):
        queue, priority, stamp = entry.place
        return entry._replace(
            place=(queue, priority, celery_stored.stamp_of(int.from_bytes(stamp.transaction) + 10**12))
        )

    rewrite_waiting(url, younger)
    (held, held_entry), (dead, dead_entry), *_ = db.items(("queue", "q", celery_stored.READY))
    for key in held, dead:
        db.delete(key)
    db.set(("held", "gone", False, "q", *held[3:]), held_entry)
    db.set(("consumer", "gone"), b"live")
    db.set(("aside", "q", *dead[3:]), dead_entry)
    send(connection, "q", "new")
    send(connection, "q", "new and later", priority=1)
    assert take(connection, "other") is None
    until(lambda: not db.count("held"), "return")
    assert take(connection).payload == "held"
    assert stored(connection, Store.release, *stored(connection, Store.aside, "q"), drop=False)
    order = [each.payload for each in iter(partial(take, connection), None)]
    assert order == ["dead", "a", "b", "c", "new", "later", "new and later"]


def test_a_sender_restores_the_bindings_that_the_store_has_lost(connect, url):
    """But not one that somebody has deleted on purpose."""
    sender, mail = connect(), Queue("q", Exchange("site", "topic"), "mail.*")
    publish = partial(sender.Producer(exchange=mail.exchange).publish, routing_key="mail.eu", declare=[mail])
    publish("lost with the store")
    _urls.database(url).clear()
    publish("kept")
    assert counts(sender) == (1, 0, 0)
    mail(connect().default_channel).queue_unbind()
    publish("unwanted")
    assert counts(sender) == (1, 0, 0)


def test_a_consumer_restores_its_bindings(connect, url):
    """The sender knows only the exchange."""
    consumer, db = connect(), _urls.database(url)
    got = consume(consumer, Queue("q", Exchange("site"), "mail"))
    until(lambda: listen(consumer) or line(url), "place")
    db.clear()
    until(lambda: db.count("binding"), "binding")
    connect().Producer().publish("a", exchange="site", routing_key="mail")
    assert drain(consumer, got, 1) == ["a"]


@pytest.mark.parametrize("is_reverted", [True, False])
def test_a_consumer_compares_what_it_holds_when_its_history_is_gone(connect, url, is_reverted):
    """A reverted store still has the consumer's lease, and a message that was acknowledged since."""
    connection, db = connect(), _urls.database(url)
    send(connection, "q", "a", "b")
    first, _, pump = take(connection), take(connection), connection.transport.pump
    copy = [*db.items("held"), *db.items("body"), *db.items("count")]
    first.ack()
    for key, value in copy if is_reverted else ():
        db.set(key, value)
    pump.life.gaps += 1
    assert take(connection, "other") is None
    assert counts(connection) == ((2, 0, 0) if is_reverted else (0, 1, 0))


def test_an_answer_may_exceed_the_largest_value(connect, url, monkeypatch):
    """Its parts go with its acknowledgement. Beyond the limit for answers, the sender gets an error."""
    connection, body = connect(), bytes(range(256)) * 40_000
    got = consume(connection, named("reply", auto_delete=True), no_ack=True)
    connection.Producer().publish(body, routing_key="reply", serializer="raw")
    drain(connection, got, 1)
    assert (got[0].body == body, _urls.database(url).count("body")) == (True, 0)
    monkeypatch.setattr(_publishing, "ANSWER_BYTES_MAX", len(body))
    with pytest.raises(kvorum.TooLargeError, match="was not sent"):
        connection.Producer().publish(body, routing_key="reply", serializer="raw")


def test_a_blocked_loop_costs_no_lease(connect):
    """The client's loop also runs observers and finalizers of the program."""
    connection, is_over = connect(lease=2), threading.Event()
    send(connection, "q", "a")
    message, pump = take(connection), connection.transport.pump
    lease = pump.life.lease
    pump.link.soon(is_over.wait, 60)
    time.sleep(3)
    is_over.set()
    message.ack()
    assert pump.life.lease == lease


def test_closing_counts_as_no_death(connect):
    """However many deploys a message sits through."""
    send(connect(), "q", "a")
    for _ in range(celery_stored.DEATHS_MAX + 1):
        with connect() as connection:
            assert take(connection).payload == "a"


def test_more_than_a_page_returns_and_is_purged(connect, monkeypatch):
    """The counters follow."""
    for module in "stored", "_link", "_channel":
        monkeypatch.setattr(f"kvorum_client.celery.{module}.PAGE", 3)
    first, second = connect(), connect()
    send(first, "q", *range(8))
    assert stored(second, Store.survey, "q").oldest_at
    for _ in range(8):
        take(first)
    die(first)
    take(second, "other")
    until(lambda: counts(second) == (8, 0, 0), "return")
    assert (second.default_channel.queue_purge("q"), counts(second)) == (8, (0, 0, 0))


def test_a_consumer_that_was_taken_for_dead_is_told_and_acks_nothing(connect):
    """The message stays with the consumer that has it."""
    first, second = connect(lease=600), connect()
    send(first, "q", "a", "b")
    message, _, pump = take(first), take(first), first.transport.pump
    pump._ends[-1]()  # it stands still, and so does not see its lease end
    pump.link.bridge.call(pump.link.client.revoke_lease(pump.life.lease))
    until(lambda: take(second), "return")
    message.ack()
    with pytest.raises(ConnectionLost, match="went to others"):
        first.drain_events(timeout=60)
    assert counts(second) == (1, 1, 0)
    second.close()
    assert take(first).payload == "a"


def test_a_lost_lease_is_replaced_if_nobody_has_noticed(connect):
    """The consumer keeps its message."""
    connection = connect()
    send(connection, "q", "a")
    message, pump = take(connection), connection.transport.pump
    pump.link.bridge.call(pump.link.client.revoke_lease(pump.life.lease))
    message.ack()
    assert counts(connection) == (0, 0, 0)


@pytest.mark.parametrize("applied", [True, False])
def test_a_claim_without_an_answer_is_delivered_once(connect, monkeypatch, applied):
    """Whether or not the commit took effect."""
    connection, commit, lost = connect(), Transaction.commit, []
    send(connection, "q", "a")

    async def unanswered(tr):
        if lost or not any(b"held" in each.key for each in tr.operations):
            return await commit(tr)
        lost.append(applied and await commit(tr))
        raise OutcomeUnknownError("no answer")  # noqa: EM101, TRY003

    got = consume(connection, "q")
    monkeypatch.setattr(Transaction, "commit", unanswered)
    assert (drain(connection, got, 1), len(lost), counts(connection)) == (["a"], 1, (0, 1, 0))


def test_a_get_without_an_answer_holds_nothing(connect, monkeypatch):
    """Its commit took effect, but its caller has an error."""
    connection, commit = connect(), Transaction.commit
    send(connection, "q", "a")
    take(connection, "other")

    async def unanswered(tr):
        monkeypatch.undo()
        await commit(tr)
        raise OutcomeUnknownError("no answer")  # noqa: EM101, TRY003

    monkeypatch.setattr(Transaction, "commit", unanswered)
    with pytest.raises(OperationalError):
        take(connection)
    until(lambda: counts(connection) == (1, 0, 0), "return")


def test_a_publish_without_an_answer_is_not_repeated(connect, monkeypatch):
    """The caller learns that the message may be stored."""
    connection, commit = connect(), Transaction.commit
    send(connection, "q", "first")

    async def unanswered(tr):
        await commit(tr)
        raise OutcomeUnknownError("no answer")  # noqa: EM101, TRY003

    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "commit", unanswered)
        with pytest.raises(OperationalError, match="may have taken effect"):
            send(connection, "q", "second", retry=True, retry_policy={"max_retries": 3})
    assert counts(connection) == (2, 0, 0)


def test_once_drops_a_repeated_task(connect):
    """The back end sets it for a chord's callback."""
    connection, token = connect(), celery_stored.once.set("chord")
    for task_id in "aab":
        send(connection, "q", task_id, correlation_id=task_id)
    celery_stored.once.reset(token)
    assert counts(connection) == (2, 0, 0)


def test_watches_go_on_after_their_history_is_gone(connect, url, monkeypatch):
    """Of a queue and of a fan-out."""
    poll, failed, exchange = Watch.poll, set(), Exchange("news", "fanout")

    async def gone_once(watch, ranges, *arguments):
        if (kind := b"cast" in ranges[0].begin) not in failed:
            failed.add(kind)
            raise HistoryGoneError("gone")  # noqa: EM101
        return await poll(watch, ranges, *arguments)

    monkeypatch.setattr(Watch, "poll", gone_once)
    connection = connect()
    got = consume(connection, "q", Queue("mine", exchange))
    until(lambda: listen(connection) or len(failed) == 2, "failure")
    send(connection, "q", "a")
    assert drain(connection, got, 1) == ["a"]
    assert connection.transport.pump.life.gaps == 1
    until(lambda: connection.Producer(exchange=exchange).publish("b") or listen(connection) or got[1:], "broadcast")


def test_an_unreadable_message_costs_only_itself(connect, url, caplog):
    """A damaged body, a missing one and a damaged entry are set aside, and can be dropped."""
    connection, db = connect(), _urls.database(url)
    send(connection, "q", *range(4))
    entries = [(key, celery_stored.entry_of((), value)) for key, value in db.items(("queue", "q", celery_stored.READY))]
    db.set(("body", entries[0][1].id), b'{"properties": 7}')
    db.delete(("body", entries[1][1].id))
    db.set(entries[2][0], b"\xff")
    assert drain(connection, consume(connection, "q"), 1) == [3]
    assert counts(connection) == (0, 1, 3)
    assert caplog.text.count("kvorum queue dead q --celery") == 3
    assert all(stored(connection, Store.release, each, drop=True) for each in stored(connection, Store.aside, "q"))
    assert counts(connection) == (0, 1, 0)


def test_a_body_may_have_nearly_four_mebibytes(connect):
    """Any bytes pass unchanged, and a larger body gets a clear error."""
    connection, body = connect(), bytes(range(256)) * 16_300
    send(connection, "q", body, serializer="raw")
    assert take(connection).body == body
    with pytest.raises(kvorum.TooLargeError, match=r"has 8,34\d,\d+ bytes and was not sent"):
        send(connection, "q", body * 2, serializer="raw")


def test_a_message_from_another_broker_keeps_its_body(connect):
    """Celery's migrate_tasks passes on all properties. kombu's own transports say there that they use base64."""
    connection = connect()
    with Connection("memory://") as old:
        send(old, "q", {"to": "ana"})
        republish(connection.Producer(), take(old))
    assert take(connection).payload == {"to": "ana"}


def test_a_later_format_is_refused(connect, url):
    """The first connection has stored the present one."""
    connect().connect()
    assert _urls.database(url).compare_and_set("format", b"1", b"2")
    with pytest.raises(OperationalError, match=r"format b'2'.* upgrade kvorum"):
        connect().ensure_connection(max_retries=0)


def test_no_key_is_left_for_ever(connect, url):
    """Of consumers, deleted queues and temporary queues, also those that a sender knows only by name."""
    first, second, db = connect(), connect(), _urls.database(url)
    got = consume(first, "q", named("reply", auto_delete=True, expires=10))
    send(second, "q", "a", "b")
    drain(first, got, 1)
    first.close()
    second.Producer().publish("late", routing_key="reply")
    second.Producer(exchange=Exchange("reply")).publish("late", routing_key="reply")
    second.Producer(exchange=Exchange("news", "fanout")).publish("to nobody")
    second.Producer().publish("answer", routing_key="never declared", delivery_mode=1)
    named("q")(second.default_channel).delete()
    assert [key for key, _ in db.items() if db.ttl(key) == math.inf or key[0] in {"consumer", "turn"}] == ["format"]


def test_commits_of_consumers_shrink_to_the_limits_of_the_cluster(own_node):
    """Claims, acks and the return of a dead consumer's messages would each be refused at every try."""
    [node] = own_node.nodes
    node.stop()
    node.environment = {"KVORUM_LIMITS__MAX_TRANSACTION_OPERATIONS": "20"}
    node.start()
    url = f"{own_node.url}/app?timeout=60"
    with Connection(url) as first, Connection(url) as second:
        send(first, "q", *range(30))
        assert drain(first, consume(first, "q"), 30) == [*range(30)]
        die(first)
        take(second, "other")
        until(lambda: counts(second) == (30, 0, 0), "return")
        drain(second, got := consume(second, "q"), 30)
        for message in got:
            message.ack()
        until(lambda: counts(second) == (0, 0, 0), "acks")


def test_a_full_store_refuses_clearly_and_can_be_purged(own_node):
    """What it has stays until then. Claims go on when sessions have used up their part of the reserve."""
    [node] = own_node.nodes
    with Connection(f"{own_node.url}/app?timeout=60") as connection:
        send(connection, "q", "a", "b")
        node.stop()
        node.environment = {"KVORUM_QUOTA__SOFT_LIMIT_BYTES": "1"}
        node.start()
        with pytest.raises(OperationalError, match="reached its quota"):
            until(lambda: send(connection, "other", "c"), "refusal")
        url = f"{own_node.url}?values=bytes&timeout=60"
        with kvorum.connect(url) as db, Reserved("sessions"), pytest.raises(kvorum.QuotaExceededError):
            until(lambda: not db.set_if_absent(os.urandom(8), os.urandom(300_000)), "the end of the reserve")
        assert counts(connection) == (2, 0, 0)
        assert take(connection).payload == "a"
        assert (connection.default_channel.queue_purge("q"), counts(connection)) == (1, (0, 1, 0))
