"""The shop of docs/shop, started as the page says."""

import os
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import httpx
import pytest

SHOP = Path(__file__).parents[3] / "docs" / "shop"


@contextmanager
def shop(folder, **settings):
    """A server and a worker on ``file:``, which must end cleanly."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "uvicorn", "--app-dir", SHOP, "shop:app", "--fd", str(listener.fileno())]
        environment = {name: value for name, value in os.environ.items() if name != "KVORUM_URL"} | settings
        environment["PYTHONPATH"] = os.pathsep.join([str(SHOP), *filter(None, [os.environ.get("PYTHONPATH")])])
        start = partial(subprocess.Popen, cwd=folder, env=environment, stderr=subprocess.PIPE, text=True)
        with (
            start(command, pass_fds=[listener.fileno()]) as server,
            start([sys.executable, "-m", "kvorum", "worker", "shop:tasks"]) as worker,
        ):
            try:
                yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            finally:
                worker.terminate()
                log = worker.communicate()[1]
                server.terminate()
                log += server.communicate()[1]
                sys.stderr.write(log)
    assert "Application shutdown complete" in log
    assert worker.returncode == 0
    assert "Traceback" not in log


def until(ask, holds):
    while not holds(answer := ask()):
        time.sleep(0.05)
    return answer


@pytest.mark.extended
def test_the_shop_sells_what_it_has_once_and_closes_the_day_after_a_restart(tmp_path):
    """An order that is sent twice counts once, and the session outlasts the server."""
    with httpx.Client(timeout=120, trust_env=False) as browser:
        with shop(tmp_path, SHOP_STOCK="5", SHOP_NIGHT="0 0 29 2 *") as url:

            def order(name, count):
                return browser.put(f"{url}/orders/{name}", json={"item": "tea", "count": count})

            assert order("a", 3).status_code == 401
            for body in (rb'{"user": "\ud800"}', b'{"user": NaN}', b'{"user": ""}'):
                answer = browser.post(f"{url}/login", content=body, headers={"Content-Type": "application/json"})
                assert (answer.status_code, answer.json()["detail"][0]["loc"]) == (422, ["body", "user"])
            browser.post(f"{url}/login", json={"user": "ana"}).raise_for_status()
            assert [order(name, 3).status_code for name in "aab"] == [202] * 3
            orders = until(lambda: browser.get(f"{url}/orders"), lambda answer: "accepted" not in answer.text).json()
            assert sorted(each["state"] for each in orders.values()) == ["shipped", "sold out"]
            refused = next(answer for answer in (order("a", 3) for _ in range(21)) if answer.status_code != 202)
            assert refused.status_code == 429
            assert 1 <= int(refused.headers["Retry-After"]) <= 60
            assert browser.get(f"{url}/sales").json() == {"today": {"tea": 3}, "reports": {}}

        with shop(tmp_path, SHOP_NIGHT="* * * * * *") as url:
            assert browser.get(f"{url}/orders").json() == orders
            sales = until(lambda: browser.get(f"{url}/sales").json(), lambda sales: sales["reports"])
            assert sales["today"] == {}
            assert [report for report in sales["reports"].values() if report] == [{"tea": 3}]
            assert browser.get(f"{url}/healthz").status_code == 204
