"""
New clients of KVORUM_URL, each with a writer and a watch, that measure their longest pauses until SIGUSR1.

One more thread connects and writes again and again. The program prints `begun` once all watches get events, and at the
end one line of JSON: the longest pauses in seconds, and the calls that failed.
"""

from __future__ import annotations

import json
import os
import signal
import threading
import time
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING

import kvorum

if TYPE_CHECKING:
    from collections.abc import Callable

CLIENTS = 12
"""So many that a Service sends some of them to each of three pods, in 99 runs of 100."""
WRITE_EVERY_S = 0.1
CONNECT_EVERY_S = 0.5

waiting_since: dict[tuple[str, int], float] = {}
longest: dict[tuple[str, int], float] = defaultdict(float)
failed: list[str] = []


def repeat(who: tuple[str, int], call: Callable[[], object], rest_s: float) -> None:
    """Time each call."""
    while True:
        began = waiting_since[who] = time.monotonic()
        try:
            call()
        except kvorum.KvorumError as error:
            failed.append(f"{who[0]}: {error!r}")
        longest[who] = max(longest[who], time.monotonic() - began)
        del waiting_since[who]
        time.sleep(rest_s)


def connect_and_write() -> None:
    """What a short program does."""
    with kvorum.connect() as db:
        db.set("visitor", time.time())


def main() -> None:
    """A watch follows its own client's writes, so its pause is the time between two events."""
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    loops = [(("connect", 0), connect_and_write, CONNECT_EVERY_S)]
    for number in range(CLIENTS):
        db, key = kvorum.connect(), ("counter", number)
        changes = db.watch(key)
        db.increment(key)
        next(changes)
        loops += [(("write", number), partial(db.increment, key), WRITE_EVERY_S)]
        loops += [(("watch", number), partial(next, changes), 0)]
    for loop in loops:
        threading.Thread(target=repeat, args=loop, daemon=True).start()
    print("begun", flush=True)
    signal.sigwait({signal.SIGUSR1})
    now, pauses = time.monotonic(), defaultdict(list)
    for who, _, _ in loops:
        pauses[who[0]].append(round(max(longest[who], now - waiting_since.get(who, now)), 2))
    print(json.dumps({"pauses": pauses, "failed": failed}), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
