"""Pages of three nodes, and a change of them for each alert that has a problem."""

from kvorum.status.problems import diagnose

NOW_MS = 1_900_000_000_000
CHECKS = dict.fromkeys(["member", "leader", "caught_up", "complete", "disk_space", "log_writable", "serving"], True)
POD = {"pod": "kv-0", "namespace": "data"}
ARCHIVE = {"time_ms": NOW_MS, "window": None, "behind_ms": 0, "gap_ms": None, "failure": None}
DOWN = {"last_contact_s": 60}


def seats(*changes):
    """The list of members, with a change for each of the first ones."""
    healthy = {"voter": True, "health": "healthy", "sickness": None, "aside": False, "last_contact_s": 0.1}
    changes = [*changes, {}, {}, {}][:3]
    return [healthy | {"node_id": n, "client_endpoint": f"db{n}:9190"} | change for n, change in enumerate(changes)]


def page(node_id=0, **changes):
    """Node 0 leads."""
    place = {"node_id": node_id, "role": "follower" if node_id else "leader", "term": 3, "leader_id": 0}
    progress = {"commit_index": 9000, "applied_index": 9000, "members": seats(), "checks": CHECKS}
    return place | progress | {"version": "0.10.0"} | changes


def spread(domain, critical=(), **voters):
    """The part `kubernetes` with these voters by place."""
    return POD | {"placement": {domain: {"voters": voters, "survives": 0, "critical": list(critical)}}}


def found(*pages):
    """The problems."""
    return diagnose(pages, NOW_MS)


def alerts(*pages):
    """Their alerts, without the common beginning."""
    return [problem.alert.removeprefix("Kvorum") for problem in found(*pages)]


def store(used, **more):
    return {"store_bytes": used, "quota_bytes": 100} | more


CASES = {
    "NoLeader": [page(leader_id=None, role="candidate", checks=CHECKS | {"leader": False})],
    "InsufficientMembers MembersDown MembersDown": [page(members=seats({}, DOWN, DOWN))],
    "NoFaultTolerance MembersDown": [page(members=seats({}, DOWN))],
    "VotersShareMachine": [page(kubernetes=spread("machine", "a", a=[0, 1], b=[2]))],
    "VotersShareZone": [page(kubernetes=spread("zone", "a", a=[0, 1], b=[2]))],
    "NodeNotReady": [page(), page(1, checks=CHECKS | {"caught_up": False})],
    "VersionSkew": [page(), page(1, version="0.9.0")],
    "ScaleBlocked": [page(kubernetes=POD | {"state": "blocked", "reason": "why", "surplus_members": [1, 2]})],
    "MembershipDrift": [page(kubernetes=POD | {"state": "growing", "reason": "node 3, 4 has not joined yet"})],
    "NoFaultTolerance LearnerStuck": [page(members=seats({}, {"voter": False}))],
    "RpcErrors": [page(recent_calls=(100, 0)), page(1, recent_calls=(100, 30))],
    "NodeSick": [page(members=seats({}, {"sickness": "cpu"}))],
    "NodeDamaged": [page(), page(1, damage={"fault": "checksum"})],
    "NodeRebuilt": [page(rebuild={"phase": "done", "last_done_ms": NOW_MS - 1000})],
    "ReplicasDiffer": [page(n, scan={"differing_groups": [[0], [1], [2]]}) for n in range(3)],
    "ScanIncomplete": [page(scan={"incomplete": 4})],
    "ApplyLag": [page(), page(1, applied_index=3999)],
    "VolumeLow": [page(), page(1, space={"volume_bytes": 100, "volume_free_bytes": 14})],
    "StoreFilling": [page(space=store(41))],
    "QuotaLow": [page(space=store(81))],
    "QuotaLow ReserveLow": [page(store_full="quota", space=store(100, reserve_bytes=8, reserve_left_bytes=5))],
    "CertificateExpires": [page(certificates_expire_ms={"certificate": NOW_MS + 1000, "authority": 2 * NOW_MS})],
    "CertificateUnusable": [page(), page(2, certificate_unusable=True)],
    "LimitNear LimitNear": [page(limits_used={"leases": 0.9}, connections={"open": 9, "limit": 10, "set_by": "it"})],
    "Alarm NoFaultTolerance": [page(), page(1, checks=CHECKS | {"disk_space": False})],
    "BackupPrefixDoubtful": [page(last_backup={"time_ms": NOW_MS, "doubtful": True})],
    "BackupFailed": [page(backup_failure={"text": "no space"})],
    "ArchiveBehind": [page(archive=ARCHIVE | {"behind_ms": 61_000})],
    "ArchiveGap": [page(archive=ARCHIVE | {"gap_ms": NOW_MS - 1000})],
    "OpenToEverybody": [page(access={"closed": False, "closed_wanted": True, "problems": []})],
    "AccessNotApplied": [page(access={"closed": True, "closed_wanted": True, "problems": ["no token"]})],
}
"""By the alerts of their problems."""
