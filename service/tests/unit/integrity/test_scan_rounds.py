"""When scans begin, and how they go on through restarts, elections and nodes that cannot take part."""

from itertools import count
from math import inf

import pytest

from kvorum.integrity import scan_walk
from kvorum.integrity.scan import REPEAT_S
from kvorum.integrity.scan_reader import STALLED_S
from kvorum.statemachine.upkeep import pieces
from kvorum.storage.table_spans import TableSpan
from tests.unit.integrity.scanning_nodes import DAY_S, HOUR_S, KEYS, Cluster, Store

PIECES = 9
"""Of three rows each, and the rest."""


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(pieces, "MEMORY_BYTES_MAX", 350)
    monkeypatch.setattr(scan_walk, "PAUSE_FACTOR", 0)
    monkeypatch.setattr(scan_walk, "VIEW_S", inf)


@pytest.fixture
async def cluster(tmp_path):
    cluster = Cluster(tmp_path)
    yield cluster
    for node in cluster.running:
        await node.stop()


async def test_scan_needs_no_timer_between_its_pieces(cluster):
    """It empties the cache once, and leaves no view."""
    await cluster.after(DAY_S)
    assert all(cluster.statuses("last_complete"))
    assert (cluster.statuses("differing_groups"), cluster.statuses("running")) == ([[]] * 3, [False] * 3)
    assert [(node.pieces, node.emptied, len(node.views)) for node in cluster.nodes] == [(PIECES, 1, 0)] * 3


@pytest.mark.parametrize(("odd", "groups"), [(0, [[1, 2], [0]]), (2, [[0, 1], [2]])])
@pytest.mark.parametrize("key", [*KEYS[:4], KEYS[-1]])
async def test_missing_key_is_found_anywhere_in_a_piece(cluster, key, odd, groups):
    """The leader's rows count no more than a follower's."""
    cluster.nodes[odd].lose(key)
    await cluster.after(DAY_S)
    assert cluster.statuses("differing_groups") == [groups] * 3


async def test_replaced_store_is_forgotten_on_all_nodes(cluster):
    """Also on a node that was down meanwhile, and still has the difference in its file."""
    _, away, odd = cluster.nodes
    odd.lose(KEYS[5])
    await cluster.after(DAY_S)
    await away.stop()
    odd.store, odd.store_name = Store(), "state.1"
    await cluster.after(REPEAT_S)
    away.start()
    assert cluster.statuses("differing_groups") == [[], [[0, 1], [2]], []]
    await cluster.after(REPEAT_S)
    assert cluster.statuses("differing_groups") == [[]] * 3


@pytest.mark.parametrize("restarted", [[0], [2], [0, 1, 2]], ids=["leader", "follower", "all"])
async def test_scan_goes_on_where_a_node_has_left(cluster, restarted):
    """The other nodes check their data meanwhile. The missing key lies in what the node has missed."""
    nodes = [cluster.nodes[number] for number in restarted]
    nodes[-1].lose(KEYS[-1])
    await cluster.after(DAY_S, until=lambda: nodes[0].pieces == 4)
    for node in nodes:
        await node.stop()
    await cluster.after(REPEAT_S)
    assert all(node.pieces >= PIECES and node.status["incomplete"] == 1 for node in cluster.running)

    for node in nodes:
        node.start()
    await cluster.after(REPEAT_S)
    assert cluster.statuses("incomplete") == [0] * 3
    assert all(cluster.statuses("differing_groups"))
    assert nodes[0].pieces == PIECES + 1


@pytest.mark.parametrize("number", [0, 1])
async def test_damaged_node_keeps_no_peer_from_scanning_and_takes_part_again(cluster, number):
    """Each day counts for the alert."""
    cluster.nodes[number].hindrance = "its data is damaged"
    for day in (1, 2):
        await cluster.after(DAY_S)
        assert (cluster.statuses("incomplete"), cluster.nodes[2].pieces) == ([day] * 3, day * PIECES)
    cluster.nodes[number].hindrance = None
    await cluster.after(REPEAT_S)
    assert cluster.statuses("incomplete") == [0] * 3


@pytest.mark.parametrize("trouble", ["lags", "fails", "is past each index"])
async def test_node_without_results_stays_out_for_hours(cluster, trouble):
    """Its peers neither hold a view while they wait, nor repeat one piece for ever."""
    leader, node, _ = cluster.nodes
    node.lags, node.failure = trouble == "lags", OSError("too many open files") if trouble == "fails" else None
    if trouble == "is past each index":
        node.applied_index = lambda: inf
    await cluster.after(DAY_S)
    assert not leader.views
    await cluster.after(STALLED_S + 1)
    assert (leader.pieces >= PIECES, leader.status["incomplete"], leader.status["running"]) == (True, 1, False)

    node.lags, node.failure = False, None
    vars(node).pop("applied_index", None)
    await cluster.after(3 * HOUR_S)
    assert cluster.statuses("incomplete") == [0] * 3


@pytest.mark.parametrize("reason", ["compactions", "time"])
async def test_view_goes_after_one_slice_and_the_scan_still_ends(cluster, monkeypatch, reason):
    """A slice has one row here."""
    monkeypatch.setattr(scan_walk, "SLICE_S", 0)
    if reason == "time":
        monkeypatch.setattr(scan_walk, "VIEW_S", 0)
    else:
        cluster.nodes[1].table_bytes = count().__next__
    await cluster.after(DAY_S)
    assert cluster.nodes[1].pieces >= 2 * len(KEYS)
    assert (cluster.statuses("incomplete"), cluster.statuses("differing_groups")) == ([0] * 3, [[]] * 3)


async def test_each_table_is_fetched_once_and_without_a_view(cluster, monkeypatch):
    """The progress rises meanwhile."""
    monkeypatch.setattr(scan_walk, "AHEAD_BYTES", 1)
    node, fetched, shares = cluster.nodes[1], [], []
    keys = [key for key, _ in node.store.engine.iterate(b"", pieces.END)]
    tables = [TableSpan(keys[n], keys[n + 3], n, 100) for n in range(0, len(keys) - 3, 4)]

    def fetch(table, *, anew):
        fetched.append((table, anew, len(node.views)))
        shares.append(node.status["progress"])
        yield table.size

    node.tables, node.fetch = tables.copy, fetch
    await cluster.after(DAY_S)
    assert fetched == [(table, True, 0) for table in tables]
    assert (shares[0], shares[-1] > 0.5, shares) == (0, True, sorted(shares))


async def test_endless_rewrite_causes_no_fetch_for_each_piece(cluster, monkeypatch):
    """The pieces are short then, so the scan would do little else."""
    monkeypatch.setattr(scan_walk, "SLICE_S", 0)
    node, numbers, fetched = cluster.nodes[1], count(), []

    def fetch(table, **_):
        fetched.append(table)
        yield table.size

    node.tables = lambda: [TableSpan(b"", pieces.END, next(numbers), 100)]
    node.fetch, node.table_bytes = fetch, numbers.__next__
    await cluster.after(DAY_S)
    assert (len(fetched), node.status["incomplete"]) == (1, 0)


async def live(cluster, hours):
    """One process of a single node; returns the hours in which it has scanned."""
    (node,), scanned = cluster.nodes, []
    node.start()
    for _ in range(hours):
        before = node.pieces
        await cluster.after(HOUR_S)
        if node.pieces > before:
            scanned.append(cluster.now_s // HOUR_S)
    await node.stop()
    return scanned


@pytest.mark.parametrize("hours", [5, 20, 100])
async def test_restarts_neither_prevent_a_scan_nor_start_one(tmp_path, hours):
    """The schedule is the same however long a process lives."""
    cluster = Cluster(tmp_path, 1)
    assert [hour for _ in range(100 // hours) for hour in await live(cluster, hours)] == [24, 48, 72, 96]


async def test_clock_that_was_years_ahead_puts_no_scan_off(tmp_path):
    """The stored date of the last scan lies in the future."""
    cluster = Cluster(tmp_path, 1)
    cluster.clock_error_s = 10**8
    assert await live(cluster, 30) == [24]
    cluster.clock_error_s = 0
    assert await live(cluster, 30) == [31, 55]


@pytest.mark.parametrize("odd", [0, 2], ids=["leader", "follower"])
async def test_mark_lasts_until_a_scan_finds_the_replica_equal(cluster, odd):
    """All nodes lose their files ``scan`` in a power cut, and a program then writes the key again."""
    cluster.nodes[odd].lose(KEYS[5])
    await cluster.after(DAY_S)
    assert cluster.outvoted == [odd]

    for node in cluster.nodes:
        await node.stop()
        (cluster.folder / str(node.number)).unlink()
        node.start()
    cluster.log.append(Store.set(KEYS[5], b"again"))
    await cluster.after(REPEAT_S)
    assert cluster.outvoted == [odd]

    cluster.nodes[odd].store = Store()  # it applies the whole log again
    await cluster.after(DAY_S)
    assert cluster.outvoted == []


async def test_leader_without_a_scan_counts_as_incomplete_scans(cluster):
    """No round begins, so only the time tells."""
    await cluster.after(DAY_S)
    follower = cluster.nodes[1]
    cluster.now_s += 4 * DAY_S
    follower.scan.look()
    assert follower.status["incomplete"] == 4


async def test_round_that_stands_still_counts_as_incomplete_scans(cluster):
    """No step ends."""
    await cluster.after(DAY_S, until=lambda: True)
    cluster.now_s += 3 * DAY_S
    assert cluster.statuses("incomplete") == [4] * 3


async def test_round_that_takes_many_intervals_counts_once_while_it_advances(cluster):
    """A large store, or a short interval, must raise no alert."""
    leader = cluster.nodes[0]
    for _ in range(5):
        before = leader.scan._state.compared if leader.pieces else b""
        await cluster.after(DAY_S, until=lambda before=before: leader.scan._state.compared > before)
        assert leader.status["incomplete"] == 1
