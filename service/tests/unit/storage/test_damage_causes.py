"""Which errors of a read mean damaged data."""

import errno
import os
from dataclasses import replace

import pytest

from kvorum.core.errors import StorageFailedError
from kvorum.storage.faults import damage_behind
from kvorum.storage.rocksdb import meaning
from tests.unit.storage.log_under_test import LogUnderTest, entry

pytestmark = pytest.mark.parametrize(
    ("number", "is_damage"),
    [(errno.EIO, True), (errno.EBADMSG, True), (errno.EMFILE, False), (errno.ENOMEM, False), (errno.ENOSPC, False)],
)


def test_unreadable_log_is_damaged_but_a_shortage_is_not(tmp_path, number, is_damage):
    """A read gets the same verdict as the scan."""

    def refuse(*_):
        raise OSError(number, os.strerror(number))

    opened = LogUnderTest(tmp_path)
    opened.append(entry(1))
    index = opened.log._index
    index._system = replace(index._system, read=refuse)
    with pytest.raises(StorageFailedError) as failed:
        opened.log.read(1, 1, 1)
    opened.stop()
    assert (damage_behind(failed.value) is not None) == is_damage


def test_unreadable_table_is_damaged_but_a_shortage_is_not(tmp_path, number, is_damage):
    """RocksDB gives only the text of the error."""
    text = f"IO error: While pread offset 0 len 4096: {tmp_path}/000009.sst: {os.strerror(number)}"
    assert (damage_behind(meaning(text, tmp_path)) is not None) == is_damage
