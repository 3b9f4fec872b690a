"""What a pod does with the directory that was set aside for a new one."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvorum.app.directory import open_directory
from kvorum.config.load import Flags, load_settings
from kvorum.storage.data_directory import DataDirectory
from tests.support.waiting import eventually

POD = {"KVORUM_DISCOVERY__METHOD": "kubernetes", "POD_NAME": "kv-2", "POD_NAMESPACE": "shop"}


@pytest.fixture
async def pod(make, tmp_path):
    """A pod that has come back on the volume of a removed member."""
    environment = {**POD, "KVORUM_DATABASE__BASE_PATH": str(tmp_path)}
    settings, _ = load_settings(config_file=None, environment=environment, flags=Flags())
    before = DataDirectory.open(settings.data_directory)
    before.set_removed()
    before.close()
    directory = open_directory(settings)
    pod = make(directory)
    pod.consensus.standing.membership = "learner"
    yield SimpleNamespace(consensus=pod.consensus, aside=directory.aside, scaler=pod.scaler)
    await pod.scaler.stop()
    directory.close()


async def test_directory_set_aside_is_kept_while_the_new_one_catches_up_and_deleted_when_it_votes(pod):
    """It goes only when there is something better in its place."""
    for _ in range(20):
        await asyncio.sleep(0.005)
    assert pod.aside.exists()
    pod.consensus.standing.membership = "voter"
    await eventually(lambda: not pod.aside.exists())


async def test_directory_set_aside_makes_room_on_a_full_disk(pod):
    """Both do not fit: the learner, which waits for space, would wait for ever."""
    pod.consensus.standing.has_space = False
    await eventually(lambda: not pod.aside.exists())
