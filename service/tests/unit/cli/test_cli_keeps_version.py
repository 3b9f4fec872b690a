"""A command leaves the cluster version of a directory as it is, so that an older program can still open it."""

import asyncio

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.cli.commands import app
from kvorum.core.cluster_version import FLOOR, NEWEST

pytestmark = pytest.mark.slow


def open_pinned(url, pin):
    """Open a directory as a program of a release that knows up to ``pin``, and return its version."""

    async def version():
        async with kvorum.connect_async(url) as db:
            await db.set("greeting", "hello")
            return db.client.cluster_version

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("KVORUM_CLUSTER__VERSION_MAX", str(pin))
        return asyncio.run(version())


@pytest.mark.parametrize(
    ("words", "options"),
    [(["get", "greeting"], ""), (["set", "a", "1"], "?exclusive=true"), (["export", "-"], "")],
    ids=["owner", "exclusive", "helper process"],
)
def test_only_a_program_raises_the_version(tmp_path, words, options):
    """However the command opens the directory."""
    url = f"file:{tmp_path}/db"
    assert open_pinned(url, NEWEST - 1) == NEWEST - 1
    assert CliRunner().invoke(app, [*words, "--url", url + options]).exit_code == 0
    assert (open_pinned(url, FLOOR), open_pinned(url, NEWEST)) == (NEWEST - 1, NEWEST)


def test_directory_that_a_command_makes_has_the_newest_version(tmp_path):
    """No program depends on it yet."""
    url = f"file:{tmp_path}/db"
    assert CliRunner().invoke(app, ["set", "a", "1", "--url", url]).exit_code == 0
    assert open_pinned(url, FLOOR) == NEWEST
