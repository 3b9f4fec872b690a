"""The settings of the pages on Django and Flask, with only their URL changed. Each site is a process of its own."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import kvorum
from kvorum.console._sessions import masked, starred
from kvorum.testing import LocalCluster
from kvorum_client.tuples import pack
from tests.support.markdown import code

PAGES = "\n".join(
    (Path(__file__).parents[4] / "docs" / name).read_text(encoding="utf-8")
    for name in ("switch-redis-off.md", "python/django.md", "python/flask.md")
)

DJANGO = """
import django, importlib, unittest
from asgiref.sync import async_to_sync
from celery import Celery
from celery.contrib.testing.worker import start_worker
from channels.layers import get_channel_layer
from django.conf import settings
from django.core.cache import cache

django.setup()
celery = Celery(broker=settings.CELERY_BROKER_URL)
celery.config_from_object("django.conf:settings", namespace="CELERY")
@celery.task(name="add")
def add(a, b):
    return a + b


class Site(unittest.TestCase):
    def test_all_parts(self):
        with start_worker(celery, perform_ping_check=False, shutdown_timeout=60):
            assert add.delay(2, 3).get(60) == 5
        cache.set("visits", 1)
        assert cache.incr("visits") == 2
        for engine in (settings.SESSION_ENGINE, "django.contrib.sessions.backends.cache"):
            session = importlib.import_module(engine).SessionStore()
            session["user"] = "ana"
            session.save()
            assert type(session)(session.session_key)["user"] == "ana"
            print("cookie", session.session_key)
        layer = get_channel_layer()
        async_to_sync(layer.send)("news", {"type": "hello"})
        assert async_to_sync(layer.receive)("news") == {"type": "hello"}
"""
FLASK = """
import itertools, time, flask
from celery.contrib.testing.worker import start_worker
from app import KVORUM, KvorumManager, app, cache, celery, limiter, socketio

@celery.task(name="add")
def add(a, b):
    return a + b

rendered = cache.cached(key_prefix="page")(lambda numbers=itertools.count(): next(numbers))

@app.get("/")
@limiter.limit("2 per day")
def home():
    flask.session["visits"] = flask.session.get("visits", 0) + 1
    return [flask.session["visits"], rendered()]

def test_all_parts():
    with start_worker(celery, perform_ping_check=False, shutdown_timeout=60):
        assert add.delay(2, 3).get(60) == 5
    browser = app.test_client()
    assert [browser.get("/").json for _ in range(2)] == [[1, 0], [2, 0]]
    assert browser.get("/").status_code == 429
    print("cookie", browser.get_cookie("session").value)
    poll = "/socket.io/?EIO=4&transport=polling"
    poll += "&sid=" + flask.json.loads(browser.get(poll).text[1:])["sid"]
    browser.post(poll, data="40")
    assert browser.get(poll).text.startswith("40")
    KvorumManager(KVORUM, write_only=True).emit("news", "hello")
    assert browser.get(poll).text == '42["news","hello"]'
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with LocalCluster(tmp_path_factory.mktemp("node"), size=1) as cluster:
        cluster.start()
        cluster.leader()
        yield cluster


def run(folder, url, test, *arguments):
    """Returns the cookies that the site's test has printed."""
    for name, start in {"settings.py": "SECRET_KEY = 'test'\nINSTALLED_APPS = []\n", "app.py": ""}.items():
        (block,) = code(PAGES, "py", f"# {name}")
        (folder / name).write_text(start + block.replace("kvorum://localhost/shop", url))
    (folder / "test_site.py").write_text(test)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CELERY_")}
    environment["DJANGO_SETTINGS_MODULE"] = "settings"
    done = subprocess.run(
        [sys.executable, "-m", *arguments], cwd=folder, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return re.findall(rb"cookie (\S+)", done.stdout.encode())


def stored(url):
    with kvorum.connect(f"{url}?values=bytes") as db:
        return {pack(key): value for key, value in db.items()}


@pytest.mark.parametrize(
    ("test", "command", "parts"),
    [
        (DJANGO, "unittest", "django-cache django-sessions channels"),
        (FLASK, "pytest -s --tb=short", "flask-cache sessions limits socketio"),
    ],
    ids=["django", "flask"],
)
def test_every_part_keeps_its_data_in_the_cluster(node, tmp_path, test, command, parts):
    """The console would hide the cookies of the real session engines."""
    url = f"{node.url}/{tmp_path.name}"

    cookies = run(tmp_path, url, test, *command.split())

    pairs = stored(url)
    assert [part for part in ["kvorum.celery", *parts.split()] if part.encode() not in b" ".join(pairs)] == []
    shown = b" ".join(masked(key) + starred(value) for key, value in pairs.items())
    assert {(cookie in b" ".join(pairs), cookie in shown) for cookie in cookies} == {(True, False)}


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("test", "command"), [(DJANGO, "django test"), (FLASK, "pytest -s --tb=short")], ids=["django", "flask"]
)
def test_the_settings_for_tests_leave_the_cluster_alone(node, tmp_path, test, command):
    """The same tests pass in memory."""
    url = f"{node.url}/{tmp_path.name}"
    (tmp_path / "pytest.ini").write_text(*code(PAGES, "ini"))

    assert run(tmp_path, url, test, *command.split())

    assert stored(url) == {}
