"""A pytest plugin that points the strategy tests of ``limits`` at kvorum; `make limits` runs them."""

import importlib
import secrets
import sys
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

import kvorum_client.backends.limits  # noqa: F401 - registers the schemes
from kvorum.testing import LocalCluster
from kvorum_client.backends.connection import shared_database


def pytest_configure(config: pytest.Config) -> None:
    """Replace their lists of storages, before their tests are imported."""
    config.addinivalue_line("markers", "flaky: their mark for tests that may be repeated; none is, here")
    sys.modules["pytest_lazy_fixtures"] = SimpleNamespace(lf=str)  # only their own storages need it
    utils = importlib.import_module("tests.utils")
    for name in ("all_storage", "moving_window_storage", "sliding_window_counter_storage"):
        setattr(utils, name, pytest.mark.parametrize(("face", "args", "fixture"), [("", {}, None)]))
        setattr(utils, f"async_{name}", pytest.mark.parametrize(("face", "args", "fixture"), [("async+", {}, None)]))


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of three nodes."""
    with LocalCluster(tmp_path_factory.mktemp("cluster")) as nodes:
        nodes.start()
        nodes.leader()
        yield nodes.url


@pytest.fixture(params=["file", "cluster"])
def uri(request: pytest.FixtureRequest, face: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """An empty database that has answered once, as their servers have."""
    if request.param == "file":
        url = f"file:{tmp_path_factory.mktemp('file')}"
    else:
        url = f"{request.getfixturevalue('cluster')}/{secrets.token_hex(4)}"
    with shared_database(url) as db:
        db.delete("nothing")
        yield face + url.replace("file:", "kvorum+file:")
