"""The console of a cluster that requires TLS: at a follower's own port, and behind nginx under another path."""

import re
import socket
from functools import partial

import pytest

from kvorum.testing import Certificates, Process, find_free_ports, wait_for
from tests.process.browser.tab import TOKENS, WIDE, expect
from tests.process.console_page import key
from tests.support.patience import PatientCluster
from tests.support.tools import require

NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate {certificates.certificate};
        ssl_certificate_key {certificates.key};
        {location}
    }}
}}
"""

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def cluster_class(tmp_path_factory):
    return partial(PatientCluster, certificates=Certificates(tmp_path_factory.mktemp("tls")))


@pytest.fixture(scope="module")
def window(browser):
    """The browser does not know the cluster's CA."""
    return browser.new_context(viewport=WIDE, ignore_https_errors=True)


@pytest.fixture(scope="module")
def follower(nodes):
    leader = nodes.leader()
    return next(node for node in nodes.nodes if node is not leader)


@pytest.fixture
def direct(follower):
    return f"https://{follower.http_endpoint}/console"


@pytest.fixture
def proxied(nodes, follower, pytestconfig, tmp_path):
    """The address at an nginx that has the manual's example."""
    require("nginx")
    manual = (pytestconfig.rootpath / "docs/operations/console-views.md").read_text()
    location = re.search(r"location \S+ \{\s+proxy_pass https:[^}]*\}", manual)[0]
    location = location.replace("kv1.example.com:8090", follower.http_endpoint.replace("127.0.0.1", "localhost"))
    location = location.replace("/etc/kvorum/ca.crt", nodes.certificates.ca).replace("include ", "include /etc/nginx/")
    (port,) = find_free_ports(1)
    (tmp_path / "nginx.conf").write_text(NGINX.format(port=port, certificates=nodes.certificates, location=location))

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    nginx = Process(["nginx"], ["-p", str(tmp_path), "-c", "nginx.conf", "-e", "stderr"], tmp_path / "nginx.out")
    nginx.start()
    try:
        wait_for(listens, "nginx", [nginx])
        yield f"https://localhost:{port}/kvorum/console"
    finally:
        nginx.kill()


@pytest.mark.parametrize("way", ["direct", "proxied"])
def test_console_is_used_and_links_the_others_when_its_node_dies(way, request, open_tab, nodes, follower, root, logs):
    """An edit reaches the leader. A link leads to the same view, and the page recovers when its node is back."""
    db = root / way
    db.set("way", "before")
    tab = open_tab(request.getfixturevalue(way))
    tab.log_in("ops")
    tab.follow("Runbooks")
    tab.shows("First steps")
    tab.browse(way, key="way")
    tab.allow_edits()
    tab.edit('"after"')
    tab.button("Save").click()
    tab.shows("Saved.")
    assert db.get("way") == "after"

    follower.kill()
    try:
        links = tab.main.locator(".banner", has_text="Try the console of another node").get_by_role("link")
        others = [f"https://{node.http_endpoint}/console/" for node in nodes.nodes if node is not follower]
        expect(links).to_have_text(others)
        tab.shows("If you came through a port-forward, a tunnel or a proxy")
        tab.inspect("other-consoles")
        assert links.first.get_attribute("href") == f"{others[0]}#/key?key={key(way, 'way')}"
        there = open_tab(links.first.get_attribute("href"))
        there.send_token(TOKENS["ops"])
        expect(there.value).to_have_text('"after"')
    finally:
        nodes.start()
    expect(links).to_have_count(0)
    db.set("way", "again")
    expect(tab.value).to_have_text('"again"')
    tab.page.close()
    tab.errors = [error for error in tab.errors if not error.startswith("Failed to load resource")]
