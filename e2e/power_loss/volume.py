"""A file system on a loop device, which can lose everything that it has not written to the device."""

from __future__ import annotations

import os
import subprocess
import tempfile
from pathlib import Path

IMAGE_BYTES = 2 * 2**30
MKFS = ("mkfs.ext4", "-q", "-J", "size=8", "-E", "lazy_itable_init=1")
MOUNT_OPTIONS = "loop,data=writeback,noauto_da_alloc,commit=600,noinit_itable"
"""With these, ext4 does not make up for a forgotten sync: it writes no data before a rename, and nothing on a timer."""


def system(*command: str | Path) -> None:
    """Run a command that must succeed."""
    subprocess.run(command, check=True)


class Volume:
    """Mounted at ``path``; the device is an image file beside that."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._image = path.with_suffix(".image")
        path.mkdir(parents=True)

    def wipe(self) -> None:
        """Mount an empty file system."""
        if self.path.is_mount():
            system("umount", self.path)
        self._image.unlink(missing_ok=True)
        with self._image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        system(*MKFS, self._image)
        self._mount()

    def commit_journal(self) -> None:
        """Sync another file, as any program may. The newest renames and deletions become durable, but no data does."""
        with tempfile.NamedTemporaryFile(dir=self.path) as other:
            os.fsync(other.fileno())

    def lose_power(self) -> None:
        """Go on with a copy of the device from before the unmount, which would write the page cache."""
        copy = self._image.with_suffix(".copy")
        while True:
            writes, in_flight = self._activity()
            system("cp", "--sparse=always", self._image, copy)
            if not in_flight and self._activity() == (writes, 0):
                break  # the copy shows one moment
        system("umount", self.path)
        copy.replace(self._image)
        self._mount()

    def _mount(self) -> None:
        system("mount", "-t", "ext4", "-o", MOUNT_OPTIONS, self._image, self.path)

    def _activity(self) -> tuple[int, int]:
        """The device's completed writes, and its requests in flight."""
        device = self.path.stat().st_dev
        counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
        return int(counters[4]), int(counters[8])
