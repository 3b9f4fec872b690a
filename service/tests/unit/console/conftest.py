"""The console of a database in this process."""

from __future__ import annotations

import contextlib
from dataclasses import replace

import pytest
from aiohttp.test_utils import TestServer

import kvorum
from kvorum.console.local import LocalSource, application
from kvorum_client.database.opening.url import parse
from tests.process.console_page import Page
from tests.support.waiting import PATIENCE_S


@contextlib.asynccontextmanager
async def console(url, *subspace):
    """As `kvorum console` serves it."""
    async with TestServer(application(LocalSource(replace(parse(url), path=subspace)))) as server:
        yield Page(str(server.make_url("/")))


@pytest.fixture(autouse=True)
def _patient_statuses(monkeypatch):
    """The views of the cluster and of history ask for a status, which would get one second."""
    monkeypatch.setattr("kvorum_client._base.times.QUESTION_S", PATIENCE_S)


@pytest.fixture
def url(tmp_path):
    return f"file:{tmp_path}/data"


@pytest.fixture
async def db(url):
    async with kvorum.connect_async(url) as found:
        yield found


@pytest.fixture
async def page(url, db):
    async with console(url) as found:
        yield found
