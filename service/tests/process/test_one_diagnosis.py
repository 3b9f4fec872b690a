"""`kvorum status` and the console list the same problems."""

import json
import signal

from tests.process.console_page import OF_THIS_MACHINE, Page, command
from tests.support import harness
from tests.support.certificates import Authority
from tests.unit.console.conftest import console

UNUSABLE = "KvorumCertificateUnusable"


async def test_broken_certificate_file_shows_in_the_command_and_the_consoles(make_cluster, tmp_path):
    """The peer's console tells it. On a closed cluster that needs a login, but the node's own console needs none."""
    authority = Authority(tmp_path / "tls")
    cluster = make_cluster(2, authority.settings("localhost", "127.0.0.1"))
    await cluster.serve()
    await cluster.all_vote()
    broken, peer = cluster.nodes
    (tmp_path / "tls" / "tls.crt").write_text("no certificate")
    broken.process.send_signal(signal.SIGHUP)
    await harness.says(broken, "the former certificate stays in use")

    async def listed(page):
        view = await page.until("cluster", lambda view: "node 0 at" in str(view["problems"]))
        return [(each["level"], each["runbook"], each["text"], each["way_out"]) for each in view["problems"]]

    shown = json.loads(await command(peer, "status", "-o", "json"))["problems"]
    shown = [each for each in shown if each["alert"] != OF_THIS_MACHINE]
    (wanted,) = ((*map(each.get, ("level", "alert", "text", "way_out")),) for each in shown if each["node_id"] == 0)
    assert wanted[1] == UNUSABLE
    assert f"warning: {wanted[2]}.\n  what to do: {wanted[3]}." in await command(peer, "status")
    async with console(cluster.url) as local:
        assert wanted in await listed(local)
    assert wanted in await listed(Page.of(peer))

    token = await command(peer, "access", "close")
    assert wanted in await listed(Page.of(peer, token))
    await Page.of(peer).until("cluster", lambda view: view["closed"] and "node 0 at" not in str(view["problems"]))
    await Page.of(broken).until("cluster", lambda view: view["figures_hidden"] and wanted[2] in str(view["problems"]))
