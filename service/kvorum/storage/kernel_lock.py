"""
A second lock on an open file, for file systems whose own locks exclude nobody, such as some bind mounts.

It is a socket with an abstract name, which only Linux has: the kernel gives a name to one socket of a network
namespace, and frees it when the process ends.
"""

from __future__ import annotations

import errno
import os
import socket
import sys


def kernel_lock(descriptor: int) -> int:
    """
    A descriptor that holds the lock until it is closed; -1 where there are no such locks.

    Raises:
        BlockingIOError: Somebody else has it.
    """
    if sys.platform != "linux":
        return -1
    file = os.fstat(descriptor)
    try:
        with socket.socket(socket.AF_UNIX) as holder:
            holder.bind(f"\0kvorum/{file.st_dev}/{file.st_ino}")
            return holder.detach()
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise BlockingIOError(errno.EAGAIN, "the file is locked") from None
        return -1
