"""The console while nodes are killed and come back."""

import pytest

from kvorum.testing import LocalCluster
from tests.process.browser.tab import expect
from tests.support.starving import starved


@pytest.fixture(scope="module")
def cluster_class():
    return LocalCluster


@pytest.mark.extended
def test_console_names_a_sick_node_and_links_its_runbook(open_tab, nodes):
    """The banner goes when the node has recovered."""
    leader = nodes.leader()
    sick = next(node for node in nodes.nodes if node is not leader)
    tab = open_tab(f"http://{leader.http_endpoint}/console/")
    with starved(sick):
        expect(tab.cell(sick.endpoint, "Health")).to_contain_text("cpu, stepped aside")
        banner = tab.main.locator(".banner", has_text=f"{sick.endpoint} is sick (cpu)")
        tab.inspect("sick")
        banner.get_by_role("link", name="Runbook").click()
    expect(tab.main.get_by_role("heading", name="KvorumNodeSick")).to_be_visible()
    tab.inspect("sick-runbook")
    tab.follow("Cluster")
    expect(tab.row("healthy")).to_have_count(3)
    expect(banner).to_have_count(0)


@pytest.mark.extended
def test_console_tells_of_a_lost_leader_and_a_lost_quorum(open_tab, nodes, root, logs):
    """Open tabs say what is wrong, mark what is stale and recover; runbook and login need no quorum."""
    db, leader = root / "shop", nodes.leader()
    db.set("price", 5)
    survivor, other = (node for node in nodes.nodes if node is not leader)
    cluster, keys = (open_tab(f"http://{survivor.http_endpoint}/console/") for _ in range(2))
    keys.log_in("ops")
    keys.browse("shop")
    expect(keys.cell("price", "Value")).to_have_text("5")
    expect(cluster.row("healthy")).to_have_count(3)

    leader.kill()
    expect(cluster.cell(leader.endpoint, "Health")).to_contain_text("down")
    expect(cluster.row("leader").filter(has_not_text=leader.endpoint)).to_have_count(1)
    cluster.shows("One more failure would cost the quorum")
    cluster.inspect("leader-killed")
    keys.follow("Top")
    keys.shows(f"cannot connect to {leader.endpoint}: Connection refused")
    keys.browse("shop")
    db.set("price", 6)
    expect(keys.cell("price", "Value")).to_have_text("6")

    other.kill()
    cluster.shows("No quorum: 1 of 3 voters")
    expect(cluster.row("stale")).to_have_count(2)
    expect(cluster.main.locator(".tile", has_text="Store")).to_contain_text("stale")
    cluster.inspect("no-quorum")
    cluster.main.locator(".banner", has_text="No quorum").get_by_role("link", name="Runbook").click()
    expect(cluster.main.get_by_role("heading", name="KvorumInsufficientMembers")).to_be_visible()
    cluster.inspect("runbook")
    cluster.log_in("shop")
    cluster.page.goto(cluster.address + "#/key?key=" + b"\x02shop\x00\x02price\x00".hex())
    search = open_tab(cluster.address)
    search.log_in("shop")
    search.page.goto(search.address + "#/keys?text=price")
    for tab in (cluster, search):
        tab.shows("it may have had no quorum")
    keys.shows("What you see is stale")
    expect(keys.header).to_contain_text("No quorum")
    expect(keys.cell("price", "Value")).to_have_text("6")
    expect(keys.main).not_to_contain_text("live")
    keys.inspect("stale")

    nodes.start()
    expect(search.cell("price", "Value")).to_have_text("6")  # a search is loaded once, and does not follow changes
    db.set("price", 7)
    expect(keys.cell("price", "Value")).to_have_text("7")
    expect(keys.main).not_to_contain_text("stale")
    expect(cluster.value).to_have_text("7")
    expect(cluster.rows.locator(".preview")).to_have_text(["7", "6", "5"])
    cluster.follow("Cluster")
    expect(cluster.main.locator(".chart")).to_have_count(3)
    expect(cluster.row("healthy")).to_have_count(3)
