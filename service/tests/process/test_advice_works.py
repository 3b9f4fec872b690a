"""Advised commands run as they are printed, on closed clusters and without a token."""

import asyncio
import json
import os
import re
import subprocess
import sys
from itertools import repeat
from pathlib import Path

import pytest
from typer.testing import CliRunner

from kvorum.cli import check, target
from kvorum.cli.commands import app
from kvorum.status.advice import Site
from tests.process.console_page import command, started
from tests.support.certificates import Authority
from tests.support.damage import OFTEN, fill, is_damaged, outvote
from tests.support.harness import administer, kvorum
from tests.support.waiting import eventually
from tests.unit.status.advised import REFUSED, for_a_pod
from tests.unit.status.pages import CASES


async def shell(line, folder, **variables):
    """The exit code of a line, where `kvorum` is this checkout's."""
    path = os.pathsep.join([str(folder), str(Path(sys.executable).parent), os.defpath])
    environment = os.environ | {"PATH": path} | variables
    done = await asyncio.to_thread(subprocess.run, ["sh", "-c", line], cwd=folder, env=environment, check=False)
    return done.returncode


def _defaults(words, node):
    """The node's port stands in for 9090."""
    defaults = {"endpoints": node.endpoint}
    return {words[0]: defaults | dict.fromkeys(words[1:2], defaults)}


@pytest.fixture
async def pod(make_cluster, tmp_path, monkeypatch):
    """A node whose certificate is an administrator's, and a URL for commands in its pod."""
    authority = Authority(tmp_path / "pod")
    _, node = await started(make_cluster, authority.settings("localhost", "127.0.0.1", "pods"))
    for words in ("user add kvorum-pods --certificate pods", "grant kvorum-pods admin", "access close"):
        await command(node, *words.split())
    monkeypatch.setattr(target, "POD_FILES", authority.folder)
    return node, f"kvorums://{node.endpoint}/shop?ca_file={authority.file}"


@pytest.mark.slow
async def test_invalid_token_makes_no_administrator_in_a_pod(pod, tmp_path):
    """A node would go by the certificate, so the command shows none."""
    node, url = pod
    (file := tmp_path / "token").write_text("t" * 32)

    async def get(*options, **variables):
        words = ["get", "key", *options]
        return await asyncio.to_thread(
            CliRunner().invoke, app, words, env=variables, default_map=_defaults(words, node)
        )

    assert "no such key" in (await get()).stderr
    assert "UNAUTHENTICATED" in (await get(KVORUM_TOKEN_FILE=str(file))).stderr
    assert "UNAUTHENTICATED" in (await get("--url", url, KVORUM_TOKEN=file.read_text())).stderr
    assert "UNAUTHENTICATED" in (await get("--url", f"{url}&token_file={file}")).stderr


async def check_in_pod(node, *options):
    words = ["check", *options]
    return await asyncio.to_thread(CliRunner().invoke, app, words, default_map=_defaults(words, node))


@pytest.mark.slow
async def test_check_in_a_pod_shows_its_certificate_and_gives_no_verdict_without_one(pod, tmp_path, monkeypatch):
    """A refused write says nothing about the cluster's health."""
    node, _ = pod
    checked = await check_in_pod(node)
    assert (checked.exit_code, checked.stdout.splitlines()[-1]) == (0, "good: 1 voters of 1 members checked")

    monkeypatch.setattr(target, "POD_FILES", tmp_path / "none")
    refused = await check_in_pod(node)
    assert (refused.exit_code, refused.stdout) == (1, "")
    assert "UNAUTHENTICATED" in refused.stderr


@pytest.mark.slow
async def test_check_waits_for_wanted_pods_and_fails_without_them(pod, monkeypatch):
    """The node's page gets the part of a leader on Kubernetes."""
    node, _ = pod
    read_pages, (leader,) = check.read_pages, CASES["MembershipDrift"]

    async def growing(nodes):
        part = next(parts, {})
        return {key: page | {"kubernetes": part} for key, page in (await read_pages(nodes)).items()}

    monkeypatch.setattr(check, "read_pages", growing)
    monkeypatch.setattr(check, "LEARNERS_S", 600)
    parts = repeat(leader["kubernetes"], 3)
    assert (await check_in_pod(node, "--timeout=600")).exit_code == 0

    parts = repeat(leader["kubernetes"])
    monkeypatch.setattr(check, "LEARNERS_S", 0.1)
    shown, document = await check_in_pod(node), json.loads((await check_in_pod(node, "-o", "json")).stdout)

    assert shown.exit_code == 1
    assert "describe pod kv-3 kv-4" in shown.stdout
    assert "NOT GOOD, pods are missing" in shown.stdout
    assert (document["ok"], document["problems"]) == (False, ["the cluster still waits for kv-3, kv-4 to join"])


@pytest.mark.slow
async def test_commands_for_a_pod_need_no_token(pod):
    """All of the runbooks and the ways out. Other refusals are right: there is one node, and it has no data."""
    node, url = pod
    advised = for_a_pod(url)

    async def complaint(*words):
        done = await asyncio.to_thread(CliRunner().invoke, app, words, default_map=_defaults(words, node))
        return done.stderr if done.exit_code and REFUSED.search(done.stderr) else None

    assert len(advised) > 30
    assert await complaint("lease", "list", "--endpoints", node.endpoint)  # another cluster gets no certificate
    once = [(*words, "--seconds=0.1") if words[0] == "top" else words for words in advised]
    assert {words: said for words in once if (said := await complaint(*words))} == {}


@pytest.mark.extended
async def test_line_for_a_pod_rebuilds_only_after_a_good_backup_and_keeps_that(make_cluster, tmp_path):
    """The stand-in for kubectl runs the command at the node, in another directory, and notes it."""
    _, node = await started(make_cluster)
    await command(node, "access", "close")
    kubectl, backup, calls = tmp_path / "kubectl", tmp_path / "node-0.snapshot", tmp_path / "calls"
    kubectl.write_text(f'#!/bin/sh\nshift 7; echo "$2" >> {calls}; cd /; exec "$@"\n')
    kubectl.chmod(0o700)
    line = Site({}, "kv", "data").save_and_rebuild(0).split("`")[1]

    await shell(line, tmp_path, KVORUM_ENDPOINTS=node.endpoint)
    await shell(line, tmp_path, KVORUM_ENDPOINTS=node.endpoint)
    assert calls.read_text().split() == ["snapshot", "member"]
    await must_be_a_backup(backup)

    backup.unlink()
    await asyncio.to_thread(node.stop)
    assert await shell(line, tmp_path, KVORUM_ENDPOINTS=node.endpoint) != 0
    assert calls.read_text().split() == ["snapshot", "member", "snapshot"]


async def must_be_a_backup(backup):
    done = await asyncio.to_thread(kvorum, "snapshot", "status", str(backup))
    assert done.returncode == 0, done


@pytest.mark.extended
async def test_advice_of_verify_saves_and_repairs_an_outvoted_node(make_cluster, tmp_path):
    """`kvorum status` advises the same line."""
    cluster = make_cluster(3, OFTEN, patient=False)
    await cluster.serve()
    await fill(cluster)
    odd, sound = await outvote(cluster, 7), cluster.nodes[1]
    await administer(sound, "access", "close")

    verified = await asyncio.to_thread(kvorum, "verify", "-e", sound.endpoint)
    (line,) = re.findall(r"next: run `(.+)` on the machine of node 0", verified.stderr)
    assert line in await administer(sound, "status")

    assert await shell(line, tmp_path) == 0
    await must_be_a_backup(tmp_path / "node-0.snapshot")
    await eventually(lambda: not is_damaged(odd), "the node is sound")
    assert "equal" in await administer(sound, "verify")
