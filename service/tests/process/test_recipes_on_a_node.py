"""Recipes of a program that has rights on one subspace, on a node that keeps a second of history."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest

import kvorum
from kvorum.testing import LocalCluster
from tests.support.harness import kvorum as command

ACCESS = """
[users.shop]
token_files = ["shop.token"]
grants = [{rights = ["read", "write"], subspace = "shop"}]
"""


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    folder = tmp_path_factory.mktemp("recipes")
    (folder / "shop.token").write_text("0123456789abcdef" * 4)
    (folder / "access.toml").write_text(ACCESS)
    settings = f'[mvcc]\nretention_seconds = 1\n[cluster]\nform_closed = true\n[access]\nfile = "{folder}/access.toml"'
    with LocalCluster(folder, size=1, settings=settings) as cluster:
        cluster.start()
        cluster.leader()
        url = f"{cluster.url}/shop?token_file={folder}/shop.token"
        while command("set", "--url", url, "declared", "1").returncode:
            time.sleep(0.05)
        yield url


def test_recipes_need_no_right_outside_their_subspace(url):
    """In another one they are refused."""
    with kvorum.connect(url) as db:
        election = kvorum.Election(db, "boss")
        with election.leading("a"), kvorum.Semaphore(db, "pool", 2).permit() as permit:
            election.proclaim("b")
            assert next(election.observe()).value == "b"
            db.run(permit.confirm)
        assert kvorum.RateLimiter(db, "api", 1, per=60).hit()
    with kvorum.connect(url.replace("/shop?", "/other?")) as db, pytest.raises(kvorum.PermissionDeniedError):
        kvorum.Subscription(db, "copy").run(print)


def test_a_subscription_starts_from_the_present_values_when_history_is_gone(url):
    """The handler is told to forget its copy; what was deleted meanwhile does not come."""

    def follow(until):
        subscription, told = kvorum.Subscription(db, "copy", "item"), []

        def handle(tr, change):
            told.append("cleared" if change.cleared else change.value)
            if change.value == until:
                subscription.stop()

        subscription.run(handle)
        return told

    def has_history():
        try:
            with db.watch("item", from_version=version) as changes:
                return bool(next(changes))
        except kvorum.HistoryGoneError:
            return False

    with kvorum.connect(url) as db:
        db.set(("item", 1), "a")
        assert follow("a") == ["cleared", "a"]
        with db.watch("item") as changes:
            version = changes.version
        db.delete(("item", 1))
        db.set(("item", 2), "b")
        while has_history():
            time.sleep(0.1)
        assert follow("b") == ["cleared", "b"]


def test_a_forked_child_does_not_take_itself_for_the_leader(url):
    """It would not learn that its parent has resigned."""
    program = """
import os, sys, kvorum
election = kvorum.Election(kvorum.connect(sys.argv[1]), "forks")
with election.leading("parent"):
    if os.fork():
        os.wait()
    print(election.is_leader, election.leader().value, flush=True)
"""
    assert subprocess.check_output([sys.executable, "-c", program, url], text=True) == "False parent\nTrue parent\n"
