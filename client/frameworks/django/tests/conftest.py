"""These tests need Django 6, so `make django` runs them, in an environment of its own."""

import os

import django
import pytest
from django.test.utils import setup_databases, teardown_databases

from kvorum_client._sharing.databases import _databases
from tests.support.forked_nodes import forked_nodes
from tests.support.patience import PatientCluster

__all__ = ["forked_nodes"]

os.environ["DJANGO_SETTINGS_MODULE"] = "bakery.settings"
django.setup()


@pytest.fixture(scope="session", autouse=True)
def _tables():
    made = setup_databases(verbosity=0, interactive=False, serialized_aliases=())
    yield
    teardown_databases(made, verbosity=0)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    with PatientCluster(tmp_path_factory.mktemp("cluster")) as nodes:
        nodes.start()
        nodes.leader()
        yield nodes
        while _databases:
            _databases.popitem()[1].close()
