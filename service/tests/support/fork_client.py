"""
Stands in for a process of the fork server in a shell: `fork_client.py SOCKET -m kvorum status`.

The forked process gets this one's streams, environment, directory and signals, and gives it its exit code.
"""

import json
import os
import signal
import socket
import sys

if __name__ == "__main__":
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    request = json.dumps([sys.argv[2:], dict(os.environ), os.getcwd()]).encode()  # noqa: PTH109 - a slow import
    with theirs:
        socket.send_fds(socket.socket(fileno=int(sys.argv[1])), [request], [theirs.fileno(), 0, 1, 2])
    pid = int(ours.recv(32))
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: os.kill(pid, number))
    status = int(ours.recv(32))
    os._exit(status if status >= 0 else 128 - status)
