"""The plugin of `make celery-suite` forgives a test that ran out of time beside a busy worker, and no other."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PLUGIN = Path(__file__).resolve().parents[4] / "e2e/celery_trial"
THEIR_TEST = """
from celery.exceptions import TimeoutError
from celery.worker import state

def test_chord():
    if {is_busy}:
        state.active_requests.add(test_chord)
    raise {error}
"""


@pytest.mark.parametrize(
    ("error", "is_busy", "options", "status"),
    [
        pytest.param("TimeoutError", True, ["--report-times"], 0, id="a slow machine"),
        pytest.param("TimeoutError", True, [], 1, id="without the option"),
        pytest.param("TimeoutError", False, ["--report-times"], 1, id="a lost task"),
        pytest.param("AssertionError", True, ["--report-times"], 1, id="a wrong answer"),
    ],
)
def test_a_missed_time_is_told_from_a_fault(tmp_path, error, is_busy, options, status):
    """Only a forgiven test is named as missed."""
    (tmp_path / "test_theirs.py").write_text(THEIR_TEST.format(error=error, is_busy=is_busy))
    environment = os.environ | {"PYTHONPATH": str(PLUGIN), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "celery_times", "-c", os.devnull, "--rootdir=.", *options]

    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert done.returncode == status, done.stdout
    assert ("\nMISSED  test_theirs.py::test_chord" in done.stdout) == (status == 0)
