"""The pytest plugin that seeds each test's virtual clocks, and prints the command that repeats a failed test."""

from __future__ import annotations

import os
import re
import shlex
import sys
from pathlib import Path

import pytest

from kvorum_sim.loop import seeded_start

OPTIONS_OF_TESTS = re.compile(r"KVORUM_(E2E$|TEST_(?!TIMES)|MODEL_EXAMPLES)")

_seed = ""


def clock_start() -> float:
    """Where a virtual clock of the running test starts. The test's name and --clock-seed decide."""
    return seeded_start(_seed)


def pytest_addoption(parser: pytest.Parser) -> None:
    """The default is fixed, so that a commit meets the same clocks on every machine."""
    parser.addoption("--clock-seed", type=int, default=0, help="start the virtual clocks at other values")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    global _seed  # noqa: PLW0603
    _seed = f"{item.config.getoption('clock_seed')} {item.nodeid}"


def _command(config: pytest.Config, test: str) -> str:
    file, *rest = test.partition("::")
    place = os.path.relpath(config.rootpath / file, config.invocation_params.dir)
    words = ["".join([place, *rest]), f"--clock-seed={config.getoption('clock_seed')}"]
    if (seed := config.getoption("randomly_seed", None)) is not None:
        words.append(f"--randomly-seed={seed}")
    words += [f"--override-ini={each}" for each in config.getoption("override_ini") or () if "strict" not in each]
    python = Path(sys.executable)
    if python.is_relative_to(config.invocation_params.dir):
        python = python.relative_to(config.invocation_params.dir)
    variables = [f"{name}={shlex.quote(value)} " for name, value in os.environ.items() if OPTIONS_OF_TESTS.match(name)]
    return "".join(variables) + shlex.join([str(python), "-m", "pytest", *words])


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter, config: pytest.Config):
    """Below pytest's own list of failures."""
    yield
    if tests := {report.nodeid for kind in ("failed", "error") for report in terminalreporter.stats.get(kind, ())}:
        terminalreporter.section("to repeat a failed test")
        for test in sorted(tests):
            terminalreporter.line(_command(config, test))
