"""
Chromium, axe-core, and a closed cluster of three nodes.

Playwright occupies the event loop of the main thread, so it ends with each file, before a test of asyncio can run.
Only a running test imports Playwright, so that an environment without Playwright can collect these files.
"""

import shutil
from pathlib import Path
from urllib.parse import urljoin

import pytest

import kvorum
from kvorum.testing import wait_for
from tests.process.browser.tab import TOKENS, WIDE, Tab
from tests.support.downloads import downloaded
from tests.support.patience import PatientCluster
from tests.support.tools import require

ACCESS = """
closed = true
[users]
ops = {token_files = ["ops"], grants = [{rights = ["admin"]}]}
shop = {token_files = ["shop"], grants = [{rights = ["read", "write"], subspace = "shop"}]}
reader = {token_files = ["reader"], grants = [{rights = ["read"], subspace = "shop"}]}
"""
FLAGS = [
    "--disable-gpu",
    "--disable-software-rasterizer",  # nor an emulated one
    "--js-flags=--max-opt=1",  # no page lives long enough for an optimizing compiler to pay
    "--renderer-process-limit=1",  # a new tab finds fonts loaded and scripts compiled
]


@pytest.fixture(scope="module")
def browser():
    """The headless shell, if it is installed: the same engine without a window's interface, at half the cost."""
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - only a running test needs Playwright

    shell = shutil.which("chromium-headless-shell")
    require(*([] if shell else ["chromium"]), "npm")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shell or shutil.which("chromium"), args=FLAGS)


@pytest.fixture(scope="module")
def window(browser):
    """It stays open for all tabs of a file, with a blank one that keeps the renderer: new ones cost a second."""
    context = browser.new_context(viewport=WIDE)
    context.new_page()
    return context


@pytest.fixture(scope="module")
def axe(browser):
    """The source of axe-core."""
    return (downloaded("axe-core") / "node_modules/axe-core/axe.min.js").read_text() + ";null"


@pytest.fixture(scope="module")
def cluster_class():
    """A file with tests of failover overrides this fixture."""
    return PatientCluster


def url_of(nodes):
    return f"{nodes.url}{'&' if nodes.certificates else '?'}timeout=60"


@pytest.fixture(scope="module")
def nodes(browser, cluster_class, tmp_path_factory):
    folder = tmp_path_factory.mktemp("console")
    for name, content in (TOKENS | {"access.toml": ACCESS}).items():
        (folder / name).write_text(content)

    def refuses(node, login=""):
        with kvorum.connect(url_of(nodes).replace(",".join(nodes.endpoints), node.endpoint) + login) as db:
            try:
                db.get("key")
            except kvorum.PermissionDeniedError:
                return True

    def is_closed(node):
        """A cluster forms closed, and gets its users a moment later."""
        return refuses(node) and not refuses(node, f"&token_file={folder}/ops")

    settings = f'[access]\nfile = "{folder}/access.toml"\n[quota]\nsoft_limit_bytes = {2**33}\n'
    with cluster_class(folder, settings=settings) as nodes:
        nodes.start()
        nodes.leader()
        wait_for(lambda: all(node.ready() and is_closed(node) for node in nodes.nodes), "closed cluster", nodes.nodes)
        yield nodes


@pytest.fixture(scope="module")
def root(nodes):
    with kvorum.connect(f"{url_of(nodes)}&token_file={nodes.directory}/ops") as root:
        yield root


@pytest.fixture
def open_tab(window, axe):
    """After the test, no tab has had an error, or has asked another origin, or has put a token into a URL."""
    tabs = []
    yield lambda address: tabs.append(Tab(window, axe, address)) or tabs[-1]
    for tab in tabs:
        if not tab.page.is_closed() and tab.page.url.startswith("http"):
            tab.page.evaluate("localStorage.clear()")
        tab.page.close()
    for tab in tabs:
        assert tab.errors == []
        assert [url for url in tab.requests if not url.startswith(urljoin(tab.address, "/"))] == []
        assert [url for url in [*tab.requests, tab.page.url] for token in TOKENS.values() if token in url] == []


@pytest.fixture
def logs(nodes):
    """Reads all that the nodes have logged and printed. After the test, no token is in it."""

    def read():
        return "".join(path.read_text() for path in Path(nodes.directory, "logs").rglob("*") if path.is_file())

    yield read
    text = read()
    assert [user for user, token in TOKENS.items() if token in text] == []


@pytest.fixture
def visitor(open_tab, nodes, logs):
    return open_tab(f"http://{nodes.nodes[0].http_endpoint}/console/")


@pytest.fixture
def ops(visitor):
    visitor.log_in("ops")
    return visitor
