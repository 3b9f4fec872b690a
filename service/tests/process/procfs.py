"""What Linux says of a running process. A descriptor can close, and a thread can end, between a listing and a read."""

import contextlib
import ipaddress
import struct
from pathlib import Path

GONE = (FileNotFoundError, ProcessLookupError)
LISTENING = "0A"
"""The state in Linux's tables of sockets."""


def open_files(pid="self"):
    """The paths that a process has open, and the names of its sockets and pipes."""
    names = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(*GONE):
            names.add(str(descriptor.readlink()))
    return names


def read_of_each_thread(pid, file_name):
    """The text of a file, such as `stat`, for each thread of a process."""
    texts = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(*GONE):
            texts.append((thread / file_name).read_text())
    assert texts, f"no thread of process {pid} has the file {file_name}"
    return texts


def listening(node):
    """Address and port of each TCP socket on which a process listens."""
    own = open_files(node.pid)
    found = set()
    for table in Path("/proc/net").glob("tcp*"):
        for row in map(str.split, table.read_text().splitlines()[1:]):
            if row[3] == LISTENING and f"socket:[{row[9]}]" in own:
                address, port = row[1].split(":")
                words = (struct.pack("=I", int(address[at : at + 8], 16)) for at in range(0, len(address), 8))
                found.add((str(ipaddress.ip_address(b"".join(words))), int(port, 16)))
    return found
