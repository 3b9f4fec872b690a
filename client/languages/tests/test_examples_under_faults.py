"""A test that waits for a timer runs both languages at once."""

import signal
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.waiting import PATIENCE_S, until

LANGUAGES = ["go", "node"]
TTL_S = 12


def test_three_languages_count_under_one_lock_while_the_leader_is_killed(start, db, cluster):
    """Each reads and writes the count 100 times, so only the lock keeps an update from being lost."""
    leader = cluster.leader(PATIENCE_S)
    addresses = sorted(cluster.endpoints, key=lambda address: address != leader.endpoint)
    programs = [start(language, addresses) for language in LANGUAGES]
    for program in programs:
        program("set", "count", value=0)

    def count_there(program):
        for _ in range(100):
            program("lock", "counting", number=120)
            count = program("get", "count")
            program.send("guarded", "count", value=count + 1)
            kill_at(count)
            program.receive()
            program("release")

    def kill_at(count):
        if count == 100 and all(node.running for node in cluster.nodes):
            cluster.leader(PATIENCE_S).kill()

    with ThreadPoolExecutor() as pool:
        others = pool.map(count_there, programs)
        for _ in range(100):
            with db.lock("counting", ttl=120):
                count = db.get("count")
                kill_at(count)
                db.set("count", count + 1)
        list(others)

    assert db.get("count") == 300
    assert sum(node.running for node in cluster.nodes) == 2


def test_a_write_whose_reply_is_lost_is_applied_once(start, db, service):
    """Behind one address, while more writes overtake it than the cluster remembers of one client id."""
    programs = {language: start(language, service.addresses) for language in LANGUAGES}
    for key, program in programs.items():
        program("set", key, value=0)
    service.lose_replies()
    for key, program in programs.items():
        program.send("burst", key, number=200)

    for key, program in programs.items():
        assert sorted(program.receive()) == list(range(1, 201))
        assert db.get(key) == 200


def test_calls_and_watches_leave_a_silent_node(start, db, cluster):
    """A watch resumes with each change once and in order. A new program gets past the unanswered handshake."""
    watchers = [start(language) for language in LANGUAGES]
    for watcher in watchers:
        watcher.send("watch", number=watcher("version"))
    db.set(("users", 1), "Ada")
    for watcher in watchers:
        assert watcher.receive() == ["set", ["shop", "users", 1]]
    cluster.nodes[0].pause()
    try:
        for number, language in enumerate(LANGUAGES, 2):
            start(language)("set", "users", number, value="Ada")
        db.delete(("users", 1))
        wanted = [["set", ["shop", "users", 2]], ["set", ["shop", "users", 3]], ["delete", ["shop", "users", 1]]]
        for watcher in watchers:
            assert [watcher.receive() for _ in wanted] == wanted
    finally:
        cluster.nodes[0].resume()


def test_a_lock_is_renewed_until_its_holder_is_paused(start, db):
    """The lock outlives its TTL. After the pause, the cluster refuses the former holder's write."""
    programs = {language: start(language) for language in LANGUAGES}
    for key, program in programs.items():
        program("lock", key, number=TTL_S)
    time.sleep(TTL_S + 2)
    for key, program in programs.items():
        program("guarded", key, value="in time")
        program.send_signal(signal.SIGSTOP)

    for key, program in programs.items():
        until(lambda key=key: not db.lock(key).locked(), "the lease ends")
        program.send_signal(signal.SIGCONT)
        with pytest.raises(RuntimeError, match="the lock is lost"):
            program("guarded", key, value="too late")
        assert db.get(key) == "in time"


def test_a_program_that_is_cut_off_knows_what_it_cannot_know(start, service):
    """A holder gives its lock up without any answer, and a write without a reply has an unknown outcome."""
    holders = [start(language, service.addresses) for language in LANGUAGES]
    writers = [start(language, service.addresses, timeout=TTL_S) for language in LANGUAGES]
    for number, (holder, writer) in enumerate(zip(holders, writers, strict=True)):
        holder("lock", "cut off", number, number=TTL_S)
        writer("version")
    service.accepts = False
    service.lose_replies()
    for writer in writers:
        writer.send("set", "word", value="tea")

    for holder, writer in zip(holders, writers, strict=True):
        holder("lost")
        with pytest.raises(RuntimeError, match="the outcome of the write is unknown"):
            writer.receive()
    service.accepts = True
    for holder in holders:
        with pytest.raises(RuntimeError, match="the lock is lost"):
            holder("release")


def test_a_code_of_a_later_release_leaves_the_outcome_unknown(start, cluster, service, language):
    """The service renames the code of a refusal."""
    certificates, server = cluster.certificates, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificates.certificate, certificates.key)

    def rename(request, _address):
        node = socket.create_connection(("127.0.0.1", cluster.nodes[0].port))
        node = certificates.context.wrap_socket(node, server_hostname="127.0.0.1")
        with node, server.wrap_socket(request, server_side=True) as program:
            while data := program.recv(65536):
                node.sendall(data)
                program.sendall(node.recv(65536).replace(b"PERMISSION_DENIED", b"CODE_NOT_INVENTED"))

    service.finish_request = rename
    with pytest.raises(RuntimeError, match="PERMISSION_DENIED") as refusal:
        start(language, subspace="other")("set", "word", value="tea")
    assert "outcome" not in str(refusal.value)
    with pytest.raises(RuntimeError, match="the outcome of the write is unknown"):
        start(language, service.addresses, subspace="other")("set", "word", value="tea")
