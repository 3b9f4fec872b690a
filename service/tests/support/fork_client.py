"""
Stands in for a process of the fork server in a shell: `fork_client.py SOCKET -m kvorum status`.

The forked process gets this one's streams, environment, directory and signals, and gives it its exit code.
To import `json`, `signal` and `socket` would take longer than many a command.
"""

import _signal
import _socket
import os
import sys

if __name__ == "__main__":
    ours, theirs = _socket.socketpair(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    request = ascii([sys.argv[2:], dict(os.environ), os.getcwd()]).encode()  # noqa: PTH109 - a slow import
    files = b"".join(file.to_bytes(4, sys.byteorder) for file in (theirs.fileno(), 0, 1, 2))
    _socket.socket(fileno=int(sys.argv[1])).sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, files)])
    theirs.close()
    pid = int(ours.recv(32))
    for number in (_signal.SIGINT, _signal.SIGTERM):
        _signal.signal(number, lambda number, _: os.kill(pid, number))
    status = int(ours.recv(32))
    os._exit(status if status >= 0 else 128 - status)
