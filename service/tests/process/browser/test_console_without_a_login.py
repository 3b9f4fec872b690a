"""Consoles that ask for no token: that of an open cluster, and ``kvorum console`` as pip installs it."""

import re
import shutil
import subprocess
import sys
import sysconfig

import pytest

import kvorum
from kvorum.testing import LocalCluster, Process, wait_for
from tests.process.browser.site import site
from tests.process.browser.tab import expect
from tests.support.downloads import downloaded

REQUEST = """async ([url, fields, options]) => {
    const answer = await fetch(url, { method: "POST", body: JSON.stringify(fields), ...options }).catch(() => null);
    return answer ? answer.text() : "";
}"""
WITH_HEADER = {"headers": {"X-Kvorum-Console": "token="}}


def test_open_cluster_shows_no_keys_unless_told_to(open_tab, tmp_path):
    """It names the setting. When its node is gone, the page keeps the last state and says that it is stale."""
    with LocalCluster(tmp_path, size=1) as nodes:
        nodes.start()
        tab = open_tab(f"http://{nodes.leader().http_endpoint}/console/")
        expect(tab.row("healthy")).to_have_count(1)
        tab.follow("Keys")
        tab.shows('[console] keys = "anyone"')
        tab.inspect("hidden")
        tab.follow("Cluster")
    tab.shows("What you see is stale")
    expect(tab.header).to_contain_text("No contact")
    tab.inspect("no-contact")
    tab.page.close()
    tab.errors = [error for error in tab.errors if not error.startswith("Failed to load resource: net::")]


def test_another_site_can_neither_read_nor_write_nor_frame(open_tab, browser, tmp_path):
    """Not even where no login is needed, and the same requests succeed from the console's own page."""
    with LocalCluster(tmp_path, size=1, settings='[console]\nkeys = "anyone"') as nodes:
        nodes.start()
        tab = open_tab(f"http://{nodes.leader().http_endpoint}/console/")
        read = [tab.address + "api/keys", {"folder": ""}]
        write = [tab.address + "api/create", {"name": "planted", "form": "json", "text": "1"}]
        with kvorum.connect(f"{nodes.url}?timeout=60") as db, browser.new_page() as page:
            db.set("secret", 1)
            with site(lambda _: (200, [("Content-Type", "text/html")], b"<iframe></iframe>")) as port:
                for host in ("127.0.0.1", "localhost"):  # the same site, and another one
                    page.goto(f"http://{host}:{port}/")
                    for options in (WITH_HEADER, {}, WITH_HEADER | {"mode": "no-cors"}):
                        assert [page.evaluate(REQUEST, [*each, options]) for each in (read, write)] == ["", ""]
                    with page.expect_console_message(lambda line: "frame-ancestors" in line.text, timeout=60_000):
                        page.locator("iframe").evaluate("(frame, url) => { frame.src = url }", tab.address)
                    assert page.frames[1].url != tab.address
            assert db.get("planted") is None

            assert "secret" in tab.page.evaluate(REQUEST, [*read, WITH_HEADER])
            tab.page.evaluate(REQUEST, [*write, WITH_HEADER])
            assert db.get("planted") == 1
        tab.page.close()


@pytest.mark.extended
def test_installed_wheel_shows_a_file_database(open_tab, pytestconfig, tmp_path):
    """The wheel has every file of the page, and the runbooks that the source only links; PATH has no Node.js."""
    source, installed = tmp_path / "source", tmp_path / "installed"
    leave_out = shutil.ignore_patterns("tests", "__pycache__", "*.egg-info")
    for name in ("client", "service", "docs"):
        shutil.copytree(pytestconfig.rootpath / name, source / name, symlinks=True, ignore=leave_out)
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(pytestconfig.rootpath / name, source)
    # pip builds the wheel, and installs that.
    install = ["install", "--quiet", "--no-deps", "--no-compile", "--no-cache-dir", "--target", installed, source]
    backend = ["--no-index", "--find-links", downloaded("setuptools")]
    subprocess.run([sys.executable, "-m", "pip", *install, *backend], check=True)
    shutil.rmtree(source)

    url = f"file:{tmp_path}/data"
    with kvorum.connect(url) as db:
        db.set("greeting", "hello")
    # With -S, Python finds the dependencies on its path, but not the kvorum that is being developed.
    program = [sys.executable, "-S", str(installed / "bin/kvorum")]
    console = Process(program, ["console", url, "--port", "0"], tmp_path / "console.out")
    console.environment = {"PATH": str(installed / "bin"), "PYTHONPATH": f"{installed}:{sysconfig.get_path('purelib')}"}
    console.start()
    try:
        tab = open_tab(wait_for(lambda: re.search(r"(http://\S+) until", console.text), "address", [console])[1])
        tab.shows("Without a server")
        tab.inspect("embedded")
        tab.browse(key="greeting")
        tab.allow_edits()
        tab.edit('"from a wheel"')
        tab.button("Save").click()
        tab.shows("Saved.")
        tab.follow("Runbooks", "KvorumNoLeader")
        expect(tab.main.get_by_role("heading", name="KvorumNoLeader")).to_be_visible()
        for view, text in (("Queues", "No queues"), ("Locks", "Nobody holds a lock")):
            tab.follow(view)
            tab.shows(text)
        tab.inspect("empty")
        tab.page.close()
    finally:
        code = console.stop(60)
    assert code == 0, console.text
    with kvorum.connect(url) as db:
        assert db.get("greeting") == "from a wheel"
