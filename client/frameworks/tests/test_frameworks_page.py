"""The examples on the pages of the back ends, with only their URL changed."""

import re
from pathlib import Path

from django.test import override_settings
from flask import Flask

from kvorum_client.backends.django import KvorumCache
from tests.support.markdown import code

PAGES = Path(__file__).parents[3] / "docs" / "python"


def examples(page, start=""):
    return code((PAGES / page).read_text(encoding="utf-8"), "py", start)


def run(example, url, capsys):
    """The names that it defines. It must print what its comments say."""
    made = {}
    uri = url.replace("file:", "kvorum+file:")
    exec(example.replace("file:./app-data", url).replace("kvorum://localhost/app", uri), made)
    assert capsys.readouterr().out.splitlines() == re.findall(r"^print\(.*\)  # (.+)", example, re.MULTILINE)
    return made


def test_the_settings_for_django_give_a_cache_that_counts(url, capsys):
    """The last example runs with the settings of the first."""
    settings, *_, use = examples("django.md")
    made = run("INSTALLED_APPS = []\n" + settings.replace("kvorum://localhost/shop?timeout=3", url), url, capsys)
    assert made["CACHES"]["default"]["BACKEND"] == f"{made['SESSION_ENGINE']}.KvorumCache"
    assert made["SESSION_ENGINE"] == KvorumCache.__module__
    with override_settings(CACHES=made["CACHES"]):
        run(use, url, capsys)


def test_the_graph_keeps_its_latest_checkpoint(url, capsys):
    """The example prunes the others."""
    (example,) = examples("agents.md", "from langgraph")
    (kept,) = run(example, url, capsys)["saver"].list(None)
    assert [message.content for message in kept.checkpoint["channel_values"]["messages"]] == ["hi", "hello"]


def test_fastmcp_takes_the_store(url, capsys):
    """The example makes a server."""
    (example,) = examples("agents.md", "from fastmcp")
    assert run(example, url, capsys)["mcp"].name == "shop"


def test_the_limiter_reaches_its_storage(url, capsys):
    """Flask-Limiter connects when it gets its app."""
    (example,) = examples("../frameworks.md", "from flask_limiter")
    limiter = run(example, url, capsys)["limiter"]
    limiter.init_app(Flask("shop"))
    assert limiter.storage.check()
