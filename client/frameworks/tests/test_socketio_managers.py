"""The managers for Socket.IO under real servers, and the examples of docs/python/websockets.md."""

import asyncio
import contextlib
import multiprocessing
import queue
import subprocess
import sys
from pathlib import Path

import pytest
import socketio
import uvicorn
from asgiref.sync import async_to_sync
from channels.layers import get_channel_layer
from django.test import override_settings

import kvorum
from kvorum.testing import find_free_ports
from kvorum_client.backends.connection import in_memory
from kvorum_client.backends.socketio import AsyncKvorumManager, KvorumManager
from tests.support.markdown import code

PAGE = (Path(__file__).parents[3] / "docs/python/websockets.md").read_text()
SENDING, FLASK, EMITTING = code(PAGE, "py")
(SETTINGS,) = code((Path(__file__).parents[3] / "docs/python/django.md").read_text(), "py", "# settings.py")
PAGE_URL = "kvorum://localhost/guide"
WAIT_S = 60


@contextlib.asynccontextmanager
async def browser(port):
    """A client, and a function that gives its next news."""
    client, news = socketio.AsyncClient(reconnection=False, handle_sigint=False), asyncio.Queue()
    client.on("news", lambda data: news.put_nowait(data) or "seen")
    async with asyncio.timeout(WAIT_S):
        while not client.connected:
            with contextlib.suppress(socketio.exceptions.ConnectionError):
                await asyncio.sleep(0.05)
                await client.connect(f"http://127.0.0.1:{port}", transports=["websocket"], wait_timeout=WAIT_S)
        try:
            yield client, news.get
        finally:
            await client.disconnect()


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
async def test_an_async_server_gets_what_another_emits(url):
    """Bytes, rooms, and callbacks to a server without sockets; a manager of another channel reaches nobody."""
    here, there = (socketio.AsyncServer(AsyncKvorumManager(url), async_mode="asgi") for _ in range(2))
    (port,), answers = find_free_ports(1), asyncio.Queue()
    server = uvicorn.Server(uvicorn.Config(socketio.ASGIApp(here), port=port, log_config=None, lifespan="off"))
    serving = asyncio.create_task(server.serve())
    there.manager.initialize()
    async with browser(port) as (client, news):
        await AsyncKvorumManager(url, "other", write_only=True).emit("news", "of another site")
        await there.enter_room(client.get_sid(), "room")
        await there.emit("news", {"b": b"\xff"}, to="room")
        await there.emit("news", 2, to=client.get_sid(), callback=answers.put_nowait)
        assert [await news(), await news(), await answers.get()] == [{"b": b"\xff"}, 2, "seen"]
        with pytest.raises(kvorum.TooLargeError):
            await there.emit("news", "x" * 3_000_000, to="nobody")
    server.should_exit = True
    await serving


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("mode", ["threading", "gevent"])
async def test_the_flask_examples(cluster, mode):
    """The server is another process."""
    url, (port,) = f"{cluster.url}/{mode}", find_free_ports(1)
    patch = "from gevent import monkey; monkey.patch_all()\n" * (mode == "gevent")
    run = f"socketio.run(app, '127.0.0.1', {port}{', allow_unsafe_werkzeug=True' * (mode == 'threading')})"
    program = patch + FLASK.replace(PAGE_URL, url).replace("threading", mode) + "\n"
    program += "socketio.on('say')(lambda text: socketio.emit('news', text))\n" + run
    with subprocess.Popen([sys.executable, "-c", program]) as server:
        try:
            async with browser(port) as (client, news):
                exec(EMITTING.replace(PAGE_URL, url), {})
                assert await news() == {"text": "hello"}
                await client.call("say", "from the server", timeout=WAIT_S)
                exec(EMITTING.replace(PAGE_URL, url), {})
                assert [await news(), await news()] == ["from the server", {"text": "hello"}]
        finally:
            server.kill()


def test_the_channels_examples():
    """With the settings of the page on Django."""
    exec(SETTINGS.replace("kvorum://localhost/shop", "memory:"), settings := {"INSTALLED_APPS": []})
    with in_memory(), override_settings(CHANNEL_LAYERS=settings["CHANNEL_LAYERS"]):
        layer = get_channel_layer()
        async_to_sync(layer.group_add)("news", channel := async_to_sync(layer.new_channel)())
        exec(SENDING, {})
        assert async_to_sync(layer.receive)(channel)["text"] == "hello"


async def test_a_manager_follows_the_database_of_each_test():
    """Its one listener stays."""
    server, answers = socketio.AsyncServer(AsyncKvorumManager("memory:"), async_mode="asgi"), asyncio.Queue()
    server.manager.initialize()
    server.manager._handle_close_room = lambda message: answers.put(message["room"])
    for room in ("first", "second"):
        with in_memory():
            await server.manager.connect(room, "/")
            KvorumManager("memory:", write_only=True).close_room(room)
            assert await asyncio.wait_for(answers.get(), WAIT_S) == room


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_servers_do_not_take_each_other_for_themselves():
    """As with gunicorn's --preload."""
    manager, forks = KvorumManager("memory:"), multiprocessing.get_context("fork")
    parent = manager.host_id
    (child := forks.Process(target=lambda: sys.exit(manager.host_id == parent))).start()
    child.join(WAIT_S)
    assert child.exitcode == 0


async def test_a_callback_that_comes_before_the_listener_has_started_arrives():
    """The message that asks for the answer starts the listening itself."""
    with kvorum.connect("memory:") as db:
        asking, answering = (socketio.AsyncServer(AsyncKvorumManager(db), async_mode="asgi").manager for _ in range(2))
        answers = asyncio.Queue()
        asking.server.start_background_task = lambda _: None
        asking.initialize()
        await asking.emit("question", 1, to="sid", callback=answers.put_nowait)
        await answering._return_callback(asking.host_id, "sid", "/", 1, "yes")
        listener = asyncio.create_task(asking._thread())
        assert await asyncio.wait_for(answers.get(), WAIT_S) == "yes"
        listener.cancel()


def test_a_blocking_server_without_sockets_gets_its_callback():
    """Another manager answers in place of a browser's server."""
    with kvorum.connect("memory:") as db:
        server, answers = socketio.Server(KvorumManager(db), async_mode="threading"), queue.Queue()
        server.manager.initialize()
        server.emit("question", to="sid", callback=answers.put)
        KvorumManager(db, write_only=True)._return_callback(server.manager.host_id, "sid", "/", 1, "yes")
        assert answers.get(timeout=WAIT_S) == "yes"


async def test_settings_may_be_text():
    """As environment variables give them. The server has no socket, and listens all the same."""
    with kvorum.connect("memory:") as db:
        manager, rooms = AsyncKvorumManager(db, write_only="False"), asyncio.Queue()
        manager._handle_close_room = lambda message: rooms.put(message["room"])
        socketio.AsyncServer(manager, async_mode="asgi").manager.initialize()
        async with asyncio.timeout(WAIT_S):
            while not manager._topics.watched:
                await asyncio.sleep(0.01)
            sender = KvorumManager(db, write_only="true", bytes_per_minute="1000")
            with pytest.raises(kvorum.OverloadedError):
                sender.close_room("too large" * 200)
            sender.close_room("small")
            assert await rooms.get() == "small"
        manager.thread.cancel()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("bytes_per_minute", "50 Mbit"),
        ("bytes_per_minute", -1),
        ("write_only", "redis://:secret@host"),
        ("channel", {"password": "secret"}),
        ("url", ["redis://:secret@host"]),
    ],
)
def test_a_wrong_setting_is_refused_at_once(name, value):
    """By its name, and without a password."""
    with pytest.raises(ValueError, match=f"^{name} must be") as refusal:
        KvorumManager(**{name: value})
    assert "secret" not in str(refusal.value)


def test_gevent_without_its_patches_is_refused():
    """The listener would block all greenlets."""
    with pytest.raises(RuntimeError, match="patch_all"):
        socketio.Server(KvorumManager("memory:"), async_mode="gevent").manager.initialize()


def test_managers_that_only_write_leave_one_writer_behind():
    """A task may make one for each message."""
    with kvorum.connect("memory:") as db:
        first, second = (KvorumManager(db, write_only=True) for _ in range(2))
        assert first._topics is second._topics is not KvorumManager(db, "other", write_only=True)._topics


def test_a_leftover_url_of_redis_is_named_without_its_password(caplog):
    """The manager warns when it is made, and refuses the URL before anything connects."""
    manager = KvorumManager("redis://:secret@127.0.0.1:1/1", write_only=True)
    assert "KvorumManager cannot use its URL: this is a URL of Redis" in caplog.text
    assert "secret" not in caplog.text
    with pytest.raises(ValueError, match=r"^this is a URL of Redis: write kvorum://[^@]*$"):
        manager.emit("news", 1)


def test_leftover_options_of_redis_are_explained():
    """The message says where timeouts go."""
    with pytest.raises(TypeError, match="remove redis_options: .*timeout=2"):
        KvorumManager("memory:", redis_options={"socket_timeout": 3})


async def test_emit_raises_in_an_outage():
    """On both faces. Else a short program would end, and its message with it."""
    url = f"kvorum://127.0.0.1:{find_free_ports(1)[0]}?timeout=0.2"
    with pytest.raises(kvorum.UnavailableError):
        await AsyncKvorumManager(url, write_only=True).emit("news", 1)
    with pytest.raises(kvorum.UnavailableError):
        await asyncio.to_thread(KvorumManager(url, write_only=True).emit, "news", 1)


async def test_emit_raises_beyond_the_bytes_of_a_minute():
    """On both faces. A message that fits is sent, also in the same commit."""
    with kvorum.connect("memory:") as db:
        sender = AsyncKvorumManager(db, write_only=True, bytes_per_minute=5000)
        large, small = await asyncio.gather(*(sender.emit("news", "x" * n) for n in (6000, 1)), return_exceptions=True)
        assert (isinstance(large, kvorum.OverloadedError), small) == (True, None)
        with pytest.raises(kvorum.OverloadedError, match="not sent.*bytes_per_minute"):
            KvorumManager(db, write_only=True, bytes_per_minute=5000).emit("news", "x" * 6000)
