"""`kvorum check-config` names an algorithm or an engine that is not installed."""

import sys

import pytest
from typer.testing import CliRunner

from kvorum.cli.commands import app
from kvorum.core.algorithms import ALGORITHMS
from kvorum.core.engines import ENGINES

SETTINGS = '[consensus]\nalgorithm = "raftos"\n[database]\nengine = "aiorocksdb"\n'
POD = {"POD_NAME": "kvorum-2", "POD_NAMESPACE": "data", "KVORUM_DISCOVERY__METHOD": "kubernetes"}


@pytest.fixture
def check(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "kvorum.toml").write_text(SETTINGS)
    return lambda environment: CliRunner(env=environment).invoke(app, ["check-config", "--config", "kvorum.toml"])


@pytest.mark.parametrize("environment", [POD, {}], ids=["pod", "machine"])
def test_missing_packages_are_warnings(check, monkeypatch, environment):
    """A failed init container would stop a pod whose node gets the packages from a volume."""
    for module in (ALGORITHMS["raftos"].module, ENGINES["aiorocksdb"]):
        monkeypatch.setitem(sys.modules, module, None)

    result = check(environment)

    assert result.exit_code == 0
    for advice in ("make raftos", "make aiorocksdb", "--target raftos-aiorocksdb"):
        assert advice in result.output


@pytest.mark.slow
@pytest.mark.needs("raftos", "aiorocksdb")
def test_pod_with_both_packages_passes(check):
    """It gets no warning either."""
    result = check(POD)

    assert (result.exit_code, "not installed" in result.output) == (0, False)
