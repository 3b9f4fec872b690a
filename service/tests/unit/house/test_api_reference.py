"""docs/api.md names what mkdocstrings describes. process/test_manual.py builds the page."""

import re
from pathlib import Path

import kvorum

ROOT = Path(__file__).resolve().parents[4]
PAGE = (ROOT / "docs/api.md").read_text(encoding="utf-8")


def test_reference_has_the_names_of_kvorum():
    """It has each public name once, and no other."""
    members = " ".join(re.findall(r"^::: kvorum\n.*?members: \[(.*?)\]", PAGE, re.MULTILINE | re.DOTALL))
    named = re.findall(r"\w+", members) + re.findall(r"^::: kvorum\.(\w+)$", PAGE, re.MULTILINE)

    assert sorted(named) == sorted(kvorum.__all__)


def test_reference_has_every_back_end():
    """They are found in the source, because their frameworks are not installed."""
    defined = {
        f"{path.stem}.{name}"
        for path in (ROOT / "client/kvorum_client/backends").glob("[a-z]*.py")
        for name in re.findall(r"^class (\w*Kvorum\w+)", path.read_text(encoding="utf-8"), re.MULTILINE)
    }

    assert "django.KvorumCache" in defined
    assert defined <= set(re.findall(r"^::: kvorum_client\.backends\.(.+)$", PAGE, re.MULTILINE))
