"""The API reference describes the back ends, although their frameworks are not installed."""

import re
import runpy
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]


@pytest.mark.slow
def test_reference_has_every_back_end():
    """Also a class that its module only imports, and the arguments that a class inherits."""
    page = runpy.run_path(str(ROOT / "docs/scripts/api_reference.py"))["reference"]()
    defined = {
        f"{path.stem}.{name}"
        for path in (ROOT / "client/kvorum_client/backends").glob("[a-z]*.py")
        for name in re.findall(r"^class (\w*Kvorum\w+)", path.read_text(encoding="utf-8"), re.MULTILINE)
    }

    described = set(re.findall(r"^## `kvorum_client\.backends\.(.+)`$", page, re.MULTILINE))
    assert described >= defined | {"cache.Cache", "django.SessionStore"}
    assert "\nAsyncKvorumManager(url: Source = None, channel: str = 'socketio', *," in page
    assert "\n### `SessionStore.load`\n" in page
