"""A data directory names the storage engine that has written its store."""

from __future__ import annotations

import json

import pytest

from kvorum.core.errors import StartupError
from kvorum.storage.data_directory import DataDirectory, check_engine

CLUSTER = b"c" * 16


def test_engine_is_fixed_while_the_store_holds_data(tmp_path):
    """A directory of no cluster takes any engine; afterwards another one is refused, and told what to do."""
    path = tmp_path / "d"
    for engine in ("other", "rocksdict", "other"):
        directory = DataDirectory.open(path)
        directory.use_engine(engine)
        directory.close()

    directory = DataDirectory.open(path)
    assert directory.engine == "other"
    directory.set_cluster_id(CLUSTER)
    with pytest.raises(StartupError, match=r"written by other, and \[database\] engine is rocksdict.*set it to other"):
        directory.use_engine("rocksdict")
    directory.use_engine("other")
    directory.close()
    with pytest.raises(StartupError, match="move its data directory away"):
        check_engine(path, "rocksdict")
    check_engine(path, "other")


def test_engine_stays_when_a_snapshot_replaces_the_store(tmp_path):
    """The new store belongs to the same engine."""
    directory = DataDirectory.open(tmp_path)
    directory.use_engine("other")
    directory.set_cluster_id(CLUSTER)
    new = directory.new_store_path()
    new.mkdir()
    directory.set_store(new, None)
    directory.close()

    directory = DataDirectory.open(tmp_path)
    assert (directory.engine, directory.state_path) == ("other", new)
    directory.close()


def test_engine_edited_by_hand_is_noticed(tmp_path):
    """The name is part of the checksum: no engine opens the files of another one."""
    directory = DataDirectory.open(tmp_path)
    directory.use_engine("other")
    directory.close()
    file = tmp_path / "store.json"
    pointer = json.loads(file.read_bytes())
    del pointer["engine"]
    file.write_text(json.dumps(pointer))
    with pytest.raises(StartupError, match="checksum"):
        DataDirectory.open(tmp_path)


def test_engine_of_an_earlier_release_is_the_default_one(tmp_path):
    """A directory without the name, and one without the whole file, belong to rocksdict."""
    directory = DataDirectory.open(tmp_path)
    directory.use_engine("rocksdict")
    assert not (tmp_path / "store.json").exists()
    directory.set_cluster_id(CLUSTER)
    directory.set_store(directory.state_path, None)
    directory.close()

    assert "engine" not in json.loads((tmp_path / "store.json").read_bytes())
    check_engine(tmp_path, "rocksdict")
