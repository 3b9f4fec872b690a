"""An operator's chores. A new one is a function here, and an entry in `CHORES`."""

import shutil
import time
from collections.abc import Callable
from typing import Final

from bench.clusters import STOP_S_MAX, BenchError, Kvorum
from bench.large_store.meter import Timed
from bench.large_store.sites import EtcdSite, KvorumSite
from bench.steady.operations import votes
from kvorum.testing import stop_all

SCAN_INTERVAL_S: Final = 10
"""Long enough for all nodes to start before the first scan."""
SCAN_LOOK_EVERY_S: Final = 0.5


def verify(site: KvorumSite, timed: Timed) -> None:
    """Compare the hashes of all members."""
    with timed():
        site.command("verify")


def backup(site: KvorumSite, timed: Timed) -> None:
    """Save a backup to a file."""
    with timed():
        site.command("snapshot", "save", site.backup)


def restore(site: KvorumSite, timed: Timed) -> None:
    """Make the data directory of a new cluster from the backup."""
    if not site.backup.exists():
        site.command("snapshot", "save", site.backup)
    new = Kvorum(site.backup.parent, nodes=1, name="restored")
    flags = "--config", new.folder / "kvorum.toml", "--node-id", 0, "--db-path", new.data_directory(0)
    try:
        with timed():
            site.offline_command("snapshot", "restore", site.backup, *flags)
    finally:
        shutil.rmtree(new.folder)
        site.backup.unlink()


def replace(site: KvorumSite, timed: Timed) -> None:
    """Start a follower with an empty volume, and wait until it votes again."""
    site.command("wal", "compact")  # else the log of a small store could fill the volume, instead of a snapshot
    number = site.wipe_follower()
    with timed():
        site.nodes[number].start()
        site.wait(lambda: votes(site.cluster, number), f"vote of node {number}")


def rebuild(site: KvorumSite, timed: Timed) -> None:
    """Have a running follower replace its store."""
    number = site.cluster.endpoints.index(site.cluster.followers[0])
    with timed():
        site.command("member", "rebuild", number)


def reclaim(site: KvorumSite, timed: Timed) -> None:
    """Have one node after the other sweep and rewrite its store."""
    site.wait(site.is_load_past_retention, "end of the load's retention")
    with timed():
        site.command("reclaim")


def scan(site: KvorumSite, timed: Timed) -> None:
    """Restart the nodes with the scan switched on, and time the first complete scan from its beginning."""
    stop_all(site.nodes, STOP_S_MAX)
    for node in site.nodes:
        node.environment["KVORUM_SCAN__INTERVAL_SECONDS"] = str(SCAN_INTERVAL_S)
    site.make_whole()
    with timed() as row:
        site.wait(lambda: site.nodes[0].status()["scan"]["last_complete"], "complete scan", SCAN_LOOK_EVERY_S)
        status, ended = site.nodes[0].status()["scan"], time.time()
    row.seconds = ended - status["last_complete"]["time_ms"] / 1000
    if status["differing_groups"]:
        raise BenchError(f"the scan says that replicas differ: {status['differing_groups']}")


def verify_etcd(site: EtcdSite, timed: Timed) -> None:
    """Ask each member for its hash."""
    with timed():
        site.command("endpoint", "hashkv", at=site.cluster.endpoints)


def backup_etcd(site: EtcdSite, timed: Timed) -> None:
    """Save a backup to a file."""
    with timed():
        site.command("snapshot", "save", site.backup)


def replace_etcd(site: EtcdSite, timed: Timed) -> None:
    """Remove a follower that has lost its volume, add it again, and wait until it serves."""
    cluster, number = site.cluster, site.wipe_follower()
    members = cluster.ask(site.leader(), "/v3/cluster/member/list", {})["members"]
    (lost,) = (member for member in members if member["name"] == f"n{number}")
    with timed():
        site.command("member", "remove", f"{int(lost['ID']):x}")
        site.command("member", "add", lost["name"], "--peer-urls", *lost["peerURLs"])
        cluster.nodes[number].start("--initial-cluster-state=existing")
        site.wait(lambda: cluster.serves(cluster.endpoints[number]), f"answer of member {number}")


CHORES: Final[dict[str, Callable[[KvorumSite, Timed], None]]] = {
    "verify": verify,
    "backup": backup,
    "restore": restore,
    "replace": replace,
    "rebuild": rebuild,
    "reclaim": reclaim,
    "scan": scan,
}
"""In the order in which they run. The scan is last, because it stays switched on."""

ETCD_CHORES: Final[dict[str, Callable[[EtcdSite, Timed], None]]] = {
    "verify": verify_etcd,
    "backup": backup_etcd,
    "replace": replace_etcd,
}
