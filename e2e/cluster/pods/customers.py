"""
Customers of docs/shop, run in its image: ``order URL`` until SIGUSR1, or print the ``books URL``.

``order`` prints a line for each request: ``accepted ID``, ``repeated WHY`` or ``wrong WHAT``.
"""

from __future__ import annotations

import http.client
import json
import os
import signal
import sys
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any, Final

CUSTOMERS: Final = 12
PAUSE_S: Final = 0.1


class Browser:
    """One session, shared by all customers."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        self.ask("POST", "/login", {"user": "ana"})

    def ask(self, method: str, path: str, body: object = None) -> Any:
        """Repeat a request until it succeeds; the only failures that are no fault of the shop are 503 and silence."""
        data, headers = None if body is None else json.dumps(body).encode(), {"Content-Type": "application/json"}
        while True:
            request = urllib.request.Request(self._url + path, data, headers, method=method)
            try:
                with self._opener.open(request, timeout=15) as answer:
                    return json.loads(answer.read() or "null")
            except urllib.error.HTTPError as problem:
                kind = "repeated" if problem.code == HTTPStatus.SERVICE_UNAVAILABLE else "wrong"
                tell(f"{kind} {problem.code} to {method} {path}")
            except (OSError, http.client.HTTPException) as problem:
                tell(f"repeated {problem!r} to {method} {path}")
            time.sleep(0.5)


def tell(line: str) -> None:
    """In one write, so that the lines of threads don't mix."""
    os.write(sys.stderr.fileno(), f"{line}\n".encode())


def order(url: str) -> None:
    """Each customer orders one tea after another, and leaves only when its last order is accepted."""
    stop = threading.Event()
    signal.signal(signal.SIGUSR1, lambda *_: stop.set())
    browser = Browser(url)

    def customer(name: int) -> None:
        number = 0
        while not stop.wait(PAUSE_S):
            number += 1
            browser.ask("PUT", f"/orders/{name}-{number}", {"item": "tea"})
            tell(f"accepted {name}-{number}")

    with ThreadPoolExecutor(CUSTOMERS) as pool:
        list(pool.map(customer, range(CUSTOMERS)))


def books(url: str) -> None:
    """What the shop says of its orders and sales."""
    browser = Browser(url)
    print(json.dumps({"orders": browser.ask("GET", "/orders"), **browser.ask("GET", "/sales")}))


if __name__ == "__main__":
    {"order": order, "books": books}[sys.argv[1]](sys.argv[2])
