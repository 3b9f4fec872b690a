"""Other users of the machine get into no directory that holds data."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import kvorum
from kvorum.core.errors import StartupError
from kvorum.storage.data_directory import DataDirectory
from kvorum.storage.layout import FIRST_STORE, LOG, SOCKET

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(autouse=True)
def _usual_umask() -> Iterator[None]:
    before = os.umask(0o022)
    yield
    os.umask(before)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_new_directory_is_its_owners_alone(tmp_path: Path) -> None:
    """The directories above it are made as usual."""
    DataDirectory.open(tmp_path / "data/node_0").close()

    assert (mode(tmp_path / "data"), mode(tmp_path / "data/node_0")) == (0o755, 0o700)


def test_database_in_a_program_and_its_socket_are_closed(tmp_path: Path) -> None:
    """Whoever connects to the socket has all rights."""
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        db.set("card", 1)

        assert (mode(tmp_path / "data/node_0"), mode(tmp_path / "data/node_0" / SOCKET)) == (0o700, 0o600)


def test_group_that_a_volume_passes_on_gets_in(tmp_path: Path) -> None:
    """That is how Kubernetes applies ``fsGroup``."""
    tmp_path.chmod(0o2775)
    DataDirectory.open(tmp_path / "node_0").close()

    assert mode(tmp_path / "node_0") & 0o777 == 0o750


@pytest.mark.parametrize(("before", "after"), [(0o755, 0o750), (0o2775, 0o2770), (0o777, 0o770), (0o700, 0o700)])
def test_existing_directory_is_closed_and_keeps_its_group(tmp_path: Path, before: int, after: int) -> None:
    """A pod with another user id gets in through the group."""
    DataDirectory.open(tmp_path).close()
    parts = (tmp_path, tmp_path / LOG, tmp_path / FIRST_STORE)
    for part in parts:
        part.chmod(before)

    DataDirectory.open(tmp_path).close()

    assert [mode(part) for part in parts] == [after] * 3


def test_log_and_stores_on_other_disks_are_closed(tmp_path: Path) -> None:
    """The data directory does not protect what its links lead to."""
    data = tmp_path / "data"
    data.mkdir()
    for name in (LOG, FIRST_STORE):
        (tmp_path / name).mkdir()
        (data / name).symlink_to(tmp_path / name)

    directory = DataDirectory.open(data)
    directory.store_route(successor := directory.new_store_path())
    directory.close()

    assert [mode(path) for path in (tmp_path / LOG, tmp_path / FIRST_STORE, successor)] == [0o750] * 3


def test_directory_of_another_user_is_used_as_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The top of a volume often belongs to root. Log and store are closed all the same."""
    tmp_path.chmod(0o777)

    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "chmod", refuse)
    DataDirectory.open(tmp_path).close()

    assert [mode(path) for path in (tmp_path, tmp_path / LOG, tmp_path / FIRST_STORE)] == [0o777, 0o750, 0o750]


def test_refused_directory_keeps_its_mode(tmp_path: Path) -> None:
    """A mistyped path may name a directory that others need."""
    tmp_path.chmod(0o755)
    (tmp_path / "index.html").touch()

    with pytest.raises(StartupError, match="not made by kvorum"):
        DataDirectory.open(tmp_path)

    assert mode(tmp_path) == 0o755
