"""The examples of docs/frameworks.md."""

import re
from pathlib import Path

import pytest
from flask import Flask

from kvorum_client.backends.django import KvorumCache

PAGE = (Path(__file__).parents[3] / "docs/frameworks.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("extra", ["django", "langgraph", "key-value", "limits"])
def test_the_example_runs(url, extra):
    """With only its URL changed."""
    (example,) = re.findall(rf"```python\n(#[^\n]* extra: {extra}\n.*?)```", PAGE, re.DOTALL)
    made = {}
    uri = url.replace("file:", "kvorum+file:")
    exec(example.replace("file:./app-data", url).replace("kvorum://localhost/app", uri), made)
    if extra == "django":
        assert made["CACHES"]["default"]["BACKEND"] == f"{made['SESSION_ENGINE']}.KvorumCache"
        assert made["SESSION_ENGINE"] == KvorumCache.__module__
    elif extra == "limits":
        made["limiter"].init_app(Flask("shop"))
        assert made["limiter"].storage.check()
    elif extra == "langgraph":
        (kept,) = made["saver"].list(None)
        assert [message.content for message in kept.checkpoint["channel_values"]["messages"]] == ["hi", "hello"]
