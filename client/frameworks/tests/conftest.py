"""These tests need the frameworks, so `make frameworks` runs them, in an environment of its own."""

import secrets

import django
import pytest
from django.conf import settings

from kvorum_client._sharing.databases import _databases
from tests.support.forked_nodes import forked_nodes
from tests.support.patience import PatientCluster

__all__ = ["forked_nodes"]

settings.configure(
    SECRET_KEY="of the tests",
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.sessions", "cache", "sessions_tests"],
    DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    USE_TZ=False,
)
django.setup()


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with PatientCluster(tmp_path_factory.mktemp("cluster")) as nodes:
        nodes.start()
        nodes.leader()
        yield nodes


@pytest.fixture(scope="class", params=["file", "cluster"])
def url(request, tmp_path_factory):
    """An empty database of either kind, for one test or the tests of one class."""
    if request.param == "file":
        yield f"file:{tmp_path_factory.mktemp('file')}"
    else:
        yield f"{request.getfixturevalue('cluster').url}/{secrets.token_hex(4)}?timeout=60"
    while _databases:
        _databases.popitem()[1].close()
