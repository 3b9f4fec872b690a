"""The option by which CI notices tests that no longer run."""

from __future__ import annotations

from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]
TESTS = """
import pytest

@pytest.mark.skip(reason="needs a cluster")
def test_marked(): ...

def test_called():
    pytest.skip("no helm")
"""

pytest_plugins = ("pytester",)


@pytest.mark.parametrize(
    ("allowed", "outcomes"),
    [
        ("", {"skipped": 3}),
        ("cluster", {"skipped": 1, "failed": 1, "errors": 1}),
        ("helm|absent", {"skipped": 2, "errors": 1}),
    ],
)
def test_skip_for_another_reason_fails(pytester, monkeypatch, allowed, outcomes):
    """Whether a marker, the test or its whole file asks for it."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    pytester.makeconftest((ROOT / "conftest.py").read_text(encoding="utf-8"))
    pytester.makepyfile(test_some=TESTS, test_file="import pytest; pytest.importorskip('absent')")

    pytester.runpytest(f"--allowed-skips={allowed}", "--continue-on-collection-errors").assert_outcomes(**outcomes)
