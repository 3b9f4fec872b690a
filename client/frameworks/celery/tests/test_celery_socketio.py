"""Flask-SocketIO's own recipe for tasks goes through kombu, which no `KvorumManager` hears."""

import pytest
from flask_socketio import SocketIO
from kombu import Connection

import kvorum_kombu


@pytest.fixture(autouse=True)
def _new_process():
    kvorum_kombu._warn_of_message_queue.cache_clear()


@pytest.mark.parametrize("url", ["kvorum://host/app", "kvorums://a:1,b:2/app", "kvorum+memory://", "file:./data"])
def test_message_queue_says_once_what_to_write(url, caplog):
    """A task may make one for each message. Nothing connects before the first emit."""
    for _ in range(2):
        SocketIO(message_queue=url, async_mode="threading")

    assert caplog.text.count("KvorumManager(URL, write_only=True).emit(") == 1


def test_other_brokers_and_other_users_of_kombu_get_no_warning(caplog):
    """``memory://`` is kombu's own."""
    SocketIO(message_queue="memory://", async_mode="threading")
    Connection("kvorum://host/app")

    assert "KvorumManager" not in caplog.text
