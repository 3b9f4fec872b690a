"""One process of a flood of the memory cache. Its bare connections neither back off nor seek the leader."""

import itertools
import os
import time
from collections import Counter
from typing import Any, Final

import thriftpy2.rpc

import kvorum_idl

CACHE: Final = b"flood"
PATIENCE_MS: Final = 60_000
DONE: Final = "done"


class Connection:
    """It writes a new key, reads that key, and so on."""

    def __init__(self, endpoint: str, value: bytes) -> None:
        host, port = endpoint.split(":")
        self._client = thriftpy2.rpc.make_client(kvorum_idl.TransactionalKV, host, int(port), timeout=PATIENCE_MS)
        self._value, self._id, self._epoch = value, os.urandom(16), 0

    def send(self, method: str, number: int) -> None:
        """Without waiting for the reply."""
        keys = [self._id + b"%d" % number]
        request: Any = kvorum_idl.CacheGetRequest(CACHE, keys)
        if method == "cacheWrite":
            identity = {"epoch": self._epoch, "client_id": self._id, "request_id": number}
            request = kvorum_idl.CacheWriteRequest(CACHE, "SET", keys, [self._value], **identity)
        self._client._send(method, request=request)  # noqa: SLF001 - a public call would wait for its reply

    def receive(self, method: str) -> str:
        """The call's outcome."""
        reply = self._client._recv(method)  # noqa: SLF001
        if not reply.success:
            return reply.error_code
        if method == "cacheWrite" and reply.new_epoch is not None:
            self._epoch = reply.new_epoch
            return "new epoch"
        return DONE


def flood(endpoint: str, value_bytes: int, connections: int, seconds: float) -> Counter[str]:
    """Keep a call under way on each connection. Returns how often each outcome came."""
    value, outcomes = os.urandom(value_bytes), Counter[str]()
    opened = [Connection(endpoint, value) for _ in range(connections)]
    numbers, end = itertools.count(), time.monotonic() + seconds
    while time.monotonic() < end:
        number = next(numbers)
        for method in ("cacheWrite", "cacheGet"):
            for connection in opened:
                connection.send(method, number)
            outcomes.update(f"{method} {connection.receive(method)}" for connection in opened)
    return outcomes
