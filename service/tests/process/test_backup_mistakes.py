"""Slips with backups, exports and imports that must cost no data."""

from __future__ import annotations

import asyncio
import json
import os

import pytest
from typer.testing import CliRunner

import kvorum
from kvorum.backup.folders import PlaceError
from kvorum.backup.source import find_backup
from kvorum.cli.commands import app
from kvorum.cli.imports import Import
from tests.support.harness import kvorum as command


def test_replace_spares_the_neighbours_if_the_subspace_is_forgotten(tmp_path):
    """An export of shop/eu replaces neither the whole database nor shop, but may replace another name."""
    file, url = str(tmp_path / "export"), f"file:{tmp_path}/db"
    with kvorum.connect(url) as db:
        db.set_many(before := {("shop", "eu", "a"): 1, ("shop", "us", "a"): 2, ("shop2", "a"): 3})
        assert command("export", file, "--url", url, "--subspace", "shop/eu").returncode == 0
        for above in ([], ["--subspace", "shop"], ["--subspace", "."]):
            refused = command("import", file, "--url", url, *above, "--replace")
            assert (refused.returncode, "shop/eu" in refused.stderr, dict(db.items())) == (2, True, before)
        assert command("import", file, "--url", url, "--subspace", "sho", "--replace").returncode == 0
        assert dict(db.items()) == before | {("sho", "a"): 1}


def test_import_that_fails_says_what_it_has_deleted(tmp_path, monkeypatch):
    """Nothing, if the cluster refuses a line. Everything, if it has taken that line at first, as another node may."""
    file, url, bad = tmp_path / "export", f"file:{tmp_path}/db", json.dumps({"key": "k" * 20_000, "value": 1})
    nothing = '{"kvorum_export": 1, "time": "2030-01-01"}\n{"kvorum_end": 0}'
    with kvorum.connect(url) as db:
        db.set("old", 1)
        for text, code, left in (
            (bad, 1, {"old": 1}),
            ('{"key": "new", "value": 2}\n' + bad, 1, {"old": 1}),
            (nothing, 1, {"old": 1}),  # as after a mistyped subspace
            ('{"key": "ran out", "value": 3, "ttl": 0}', 0, {}),
        ):
            file.write_text(text)
            ended = command("import", str(file), "--url", url, "--replace")
            assert (ended.returncode, dict(db.items()), "old keys are deleted" in ended.stderr) == (code, left, False)
        file.write_text('{"key": "new", "value": 2}\n' + bad)
        monkeypatch.setattr(Import, "_rehearse", lambda *_: asyncio.sleep(0))
        ended = CliRunner().invoke(app, ["import", str(file), "--url", url, "--replace"])
        assert (ended.exit_code, dict(db.items()), "old keys are deleted" in ended.output) == (1, {"new": 2}, True)


def test_import_of_an_empty_pipe_fails(tmp_path):
    """That is what an export leaves that could not begin, and a shell reports only the last exit code."""
    failed = command("import", "-", "--url", f"file:{tmp_path}/db")
    assert (failed.returncode, "it is empty" in failed.stderr) == (1, True)


def test_export_replaces_no_pipe_or_device_by_a_file(tmp_path):
    """Nor does it advise --force for one."""
    os.mkfifo(fifo := tmp_path / "fifo")
    for flags in ((), ("--force",)):
        refused = command("export", str(fifo), "--url", "memory:", *flags)
        assert (refused.returncode, "- for a pipe" in refused.stderr, fifo.is_fifo()) == (2, True, True)


def test_newest_backup_of_a_cluster_is_the_one_with_most_writes(tmp_path):
    """Not a later save of a node that was behind, nor one of a job whose clock was ahead."""
    for day, cluster, index in (("01", "a", 99), ("02", "b", 7), ("03", "b", 5)):
        (tmp_path / f"kvorum-203001{day}T000000Z-{cluster * 32}-{index}-from-{'0' * 32}.snapshot.zst").touch()
    assert "b-7-from-" in find_backup(f"{tmp_path}/").name


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ({"AWS_ACCESS_KEY_ID": "id\nhidden"}, "AWS_ACCESS_KEY_ID"),
        ({"AWS_SESSION_TOKEN": "hidden".encode("utf-16-le").decode()}, "AWS_SESSION_TOKEN"),
        ({"AWS_ENDPOINT_URL": "http://127.0.0.1:99999"}, "InvalidPort"),
    ],
)
def test_setting_that_the_library_cannot_send_is_an_error(wrong, said):
    """The library panics at these, before any request; a node that restores must go on and try again."""
    keys = {"AWS_ENDPOINT_URL": "http://127.0.0.1:99999", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "hidden"}
    with pytest.raises(PlaceError, match=said) as raised:
        find_backup("s3://bucket/", environment=keys | wrong)
    assert "hidden" not in str(raised.value)


def test_restore_does_not_call_its_own_variable_unknown(tmp_path):
    """It resembles a setting of nodes."""
    (file := tmp_path / "backup").touch()
    arguments = ["snapshot", "restore", str(file), "--db-path", str(tmp_path / "data")]
    said = CliRunner().invoke(app, arguments, env={"KVORUM_CLOUD_CREDENTIALS": "false"}).stderr
    assert ("cut short" in said, "ignored" in said) == (True, False)
