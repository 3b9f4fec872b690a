"""Small volumes in memory, for tests of a full disk."""

import contextlib
import itertools
import subprocess

from tests.support.tools import skip_without


@contextlib.contextmanager
def small_volume(folder, size, before_unmount=lambda: None, inodes=None):
    """Mounts a volume of so many bytes at a new folder. Skips the test without the permission to mount."""
    folder.mkdir(parents=True)
    options = f"size={size}" if inodes is None else f"size={size},nr_inodes={inodes}"
    command = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", str(folder)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        skip_without("the right to mount a small tmpfs", "run the tests as root")
    try:
        yield folder
    finally:
        before_unmount()
        subprocess.run(["umount", "--lazy", str(folder)], check=False)


def grow(folder, size):
    """Gives a small volume a larger size."""
    subprocess.run(["mount", "-o", f"remount,size={size}", str(folder)], check=True)


def use_up_inodes(folder):
    """Takes all inodes of a volume; returns the folder that holds them."""
    (filler := folder / "filler").mkdir()
    with contextlib.suppress(OSError):
        for number in itertools.count():
            (filler / str(number)).touch()
    return filler


def fill(folder, leave=0):
    """Takes all the space of a volume but so many bytes; returns the file that holds it."""
    filler = folder / "filler"
    with filler.open("wb", buffering=0) as file:
        with contextlib.suppress(OSError):
            while True:
                file.write(bytes(1 << 16))
        file.truncate(max(0, file.tell() - leave))
    return filler
