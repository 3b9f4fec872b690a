"""Use the example site in Chromium while a crawler overfills its cache and the leader is killed; see README.md."""

import argparse
import contextlib
import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import Browser, Error, Page, sync_playwright

from kvorum.testing import LocalCluster, Process, wait_for
from kvorum.testing.ports import find_free_ports
from website.verdict import FILLS, Record, conclude

EXAMPLE: Final = Path(__file__).parents[2] / "docs" / "example"
QUOTA_BYTES: Final = 256 << 20
CRAWL_S: Final = 600.0  # only ends a run that hangs
PATIENCE_S: Final = 30.0
DURABLE: Final = 'del CACHES["default"]["OPTIONS"]["IN_MEMORY"]\n'
FLAGS: Final = ["--disable-gpu", "--disable-software-rasterizer"]  # an emulated GPU only costs CPU time
PRINT_CACHE: Final = "import json, website.settings as site; print(json.dumps(site.CACHES['default']['OPTIONS']))"
KEEP_ORDERING: Final = """async () => {
  for (let count = 0; !document.body.classList.contains("closing"); count++) {
    byId("form").elements.namedItem("item").value = `${location.port}-${count}`;
    await order();
    await new Promise((go) => setTimeout(go, 300));
  }
  document.body.className = "closed";
}"""


class Site:
    """Two replicas, a worker and beat."""

    def __init__(self, python: str, folder: Path, url: str, also: str) -> None:
        self.environment = {
            "PYTHONPATH": os.pathsep.join([str(EXAMPLE), os.environ["PYTHONPATH"]]),
            "DJANGO_SETTINGS_MODULE": "website.settings",
            "KVORUM_URL": f"{url}/shop",
            "SHOP_SECRET_KEY": "only for this trial",
            "WEBSITE_FOLDER": str(folder),
            "WEBSITE_ALSO": also,
        }
        (folder / "shipped").touch()
        cache = json.loads(subprocess.check_output([python, "-c", PRINT_CACHE], env=os.environ | self.environment))
        self.record = Record(cache["MAX_BYTES"], is_in_memory=cache.get("IN_MEMORY", False))
        self.python, self.folder, self.ports = python, folder, find_free_ports(2)

    @contextlib.contextmanager
    def _process(self, name: str, command: str) -> Iterator[Process]:
        process = Process([self.python, "-m"], shlex.split(command), self.folder / f"{name}.out")
        process.detached, process.not_inherited = True, ("KVORUM_", "CELERY_")
        process.environment = self.environment
        process.start()
        group = process.pid
        try:
            yield process
        finally:
            if group:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(group, signal.SIGKILL)
            process.wait()

    def start(self, stack: contextlib.ExitStack) -> None:
        """Returns when the replicas and the worker serve."""
        commands = {
            f"replica-{port}": f"uvicorn shop.asgi:application --port {port} --no-access-log" for port in self.ports
        }
        commands["worker"] = "celery --app shop.tasks worker --concurrency 2 --loglevel info"
        commands["beat"] = f"celery --app shop.tasks beat --schedule {shlex.quote(str(self.folder / 'beat'))}"
        *servers, worker, _ = (stack.enter_context(self._process(*each)) for each in commands.items())
        wait_for(lambda: all("Uvicorn running" in each.text for each in servers), "replicas", servers)
        wait_for(lambda: " ready." in worker.text, "worker", [worker])

    def get(self, replica: int, path: str) -> bytes:
        """A request without a browser, and without a second attempt. All replicas have one host name."""
        try:
            with contextlib.closing(HTTPConnection("127.0.0.1", self.ports[replica], PATIENCE_S)) as connection:
                connection.request("GET", path, headers={"Host": "127.0.0.1"})
                if (answer := connection.getresponse()).status == 200:
                    return answer.read()
                self.record.errors.append(f"{path}: {answer.status}")
        except TimeoutError:
            self.record.late.append(path)
        except (OSError, HTTPException) as problem:
            self.record.errors.append(f"{path}: {problem!r}")
        return b""

    def shipped(self) -> list[str]:
        """What the worker has recorded."""
        return (self.folder / "shipped").read_text().split()


def stored_bytes(cluster: LocalCluster) -> int:
    """The largest store. A log does not count: it is no part of the quota, and begins at its full size."""
    sizes = [0] * len(cluster.nodes)
    for node in cluster.nodes:
        for path in node.data_directory.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                if not path.is_relative_to(node.data_directory / "log"):
                    sizes[node.node_id] += path.stat().st_size
    return max(sizes)


def crawl(site: Site, cluster: LocalCluster) -> None:
    """Fetch new articles from both replicas. The leader dies when the cache is first full, and then comes back."""
    record, deadline = site.record, time.monotonic() + CRAWL_S
    record.was_cached = site.get(0, "/article/0") == site.get(1, "/article/0")
    sizes = [0, 0]

    def fetch(replica: int) -> None:
        for number in itertools.count(1 + replica, 2):
            if sum(sizes) >= FILLS * record.budget_bytes or time.monotonic() > deadline:
                return
            sizes[replica] += len(site.get(replica, f"/article/{number}"))

    with ThreadPoolExecutor() as pool:
        crawlers = pool.map(fetch, range(2))
        wait_for(lambda: sum(sizes) >= record.budget_bytes, "full cache", cluster.nodes, CRAWL_S)
        before_kill = site.get(0, "/offer")
        cluster.leader().kill()
        record.jobs_at_kill = len(site.shipped())
        cluster.leader()
        record.was_emptied = before_kill != site.get(1, "/offer")
        after_kill = site.get(0, "/article/0")  # from here on, only eviction removes an article
        cluster.start()
        list(crawlers)
    record.crawled_bytes, record.was_evicted = sum(sizes), after_kill != site.get(1, "/article/0")
    record.stored_bytes = stored_bytes(cluster)


def log_in(page: Page, port: int, name: str) -> Any:
    """Fill in the form as a new visitor, and return the cookies."""
    page.context.clear_cookies()
    page.goto(f"http://127.0.0.1:{port}/login")
    page.get_by_role("textbox").fill(name)
    with page.expect_navigation():
        page.get_by_role("button").click()
    return page.context.cookies()


def whose(page: Page, port: int, cookies: Any) -> str:
    """Whom a replica takes these cookies for."""
    page.context.clear_cookies()
    page.context.add_cookies(cookies)
    page.goto(f"http://127.0.0.1:{port}/")
    return page.get_by_role("heading", level=1).inner_text()


def visit(site: Site, cluster: LocalCluster, browser: Browser) -> None:
    """One customer on each replica orders and listens, and new visitors log in, for as long as the crawler runs."""
    *customers, visitor = (browser.new_page() for _ in range(3))
    record, cookies = site.record, {}
    for page, port in zip(customers, site.ports, strict=True):
        cookies[f"customer-{port}"] = log_in(page, port, f"customer-{port}")
        page.wait_for_selector("#order:enabled")
    for page in customers:
        page.evaluate(f"void ({KEEP_ORDERING})()")
    wait_for(site.shipped, "first job", cluster.nodes)
    with ThreadPoolExecutor() as pool:
        crawler = pool.submit(crawl, site, cluster)
        while not crawler.done():
            name = f"visitor-{len(cookies)}"
            cookies[name] = log_in(visitor, site.ports[len(cookies) % 2], name)
            time.sleep(1)
        crawler.result()
    for page in customers:
        page.evaluate("document.body.className = 'closing'")
        page.wait_for_selector("body.closed")
    orders = dict(text.split() for page in customers for text in page.locator("#orders li").all_inner_texts())
    with contextlib.suppress(Error):  # the verdict says what is missing
        for page in customers:
            page.locator("#news li").nth(2 * len(orders) - 1).wait_for(timeout=1000 * PATIENCE_S)
            page.wait_for_selector("#clock:not(:empty)", timeout=1000 * PATIENCE_S)
    record.logins = {name: [whose(visitor, port, each) for port in site.ports] for name, each in cookies.items()}
    record.orders = {number: site.get(0, f"/result/{task}").decode() for number, task in orders.items()}
    record.clocks = [page.inner_text("#clock") for page in customers]
    record.shipped, record.news = site.shipped(), [page.locator("#news li").all_inner_texts() for page in customers]


def main() -> int:
    """Returns 1 if anything was lost."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", default=sys.executable, help="the Python that has Django, Celery and Channels")
    parser.add_argument("--also", default="", help="Python code that follows the example's settings")
    parser.add_argument("--durable", action="store_true", help="use the durable cache instead of the memory cache")
    parser.add_argument("--report-times", action="store_true", help="a missed time does not fail the run")
    options = parser.parse_args()
    if not (chromium := shutil.which("chromium-headless-shell") or shutil.which("chromium")):
        parser.error("this needs Chromium (Debian: apt install chromium-headless-shell)")
    folder, began = Path(tempfile.mkdtemp(prefix="kvorum-website-")), time.monotonic()
    print(f"logs, which stay after a failure: {folder}", flush=True)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(folder, settings=f"[quota]\nsoft_limit_bytes = {QUOTA_BYTES}\n"))
        cluster.start()
        cluster.leader()
        site = Site(options.python, folder, cluster.url, (DURABLE if options.durable else "") + options.also)
        site.start(stack)
        playwright = stack.enter_context(sync_playwright())
        visit(site, cluster, playwright.chromium.launch(executable_path=chromium, args=FLAGS))
        stats = sum((Counter(json.loads(site.get(replica, "/stats") or "{}")) for replica in range(2)), Counter[str]())
    record = site.record
    print(
        f"crawled {record.crawled_bytes / 1e6:.0f} MB; budget {record.budget_bytes / 1e6:.0f} MB; cache {dict(stats)}"
    )
    print(f"a node's store: {record.stored_bytes / 1e6:.0f} MB; emptied by the leader's death: {record.was_emptied}")
    print(f"{len(record.logins)} logins, {len(record.orders)} jobs ({record.jobs_at_kill} before the leader's death)")
    print(f"messages on the two pages: {[len(news) for news in record.news]}; {time.monotonic() - began:.0f} s")
    if not conclude(record, report_times=options.report_times):
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
