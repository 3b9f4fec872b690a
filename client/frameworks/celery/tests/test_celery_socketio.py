"""Flask-SocketIO's own recipe for tasks goes through kombu, which no `KvorumManager` hears."""

import pytest
from flask_socketio import SocketIO
from kombu import Connection

import kvorum_kombu  # noqa: F401 - Celery loads it


@pytest.mark.parametrize("url", ["kvorum://host/app", "kvorums://a:1,b:2/app", "kvorum+memory://", "file:./data"])
def test_message_queue_is_refused(url):
    """The error says what to write instead."""
    with pytest.raises(ValueError, match=r"KvorumManager\(URL, write_only=True\)\.emit\("):
        SocketIO(message_queue=url, async_mode="threading")


def test_other_brokers_and_other_users_of_kombu_go_on():
    """``memory://`` is kombu's own."""
    assert SocketIO(message_queue="memory://", async_mode="threading").server.manager.name == "kombu"
    assert Connection("kvorum://host/app").transport.driver_name == "kvorum"
