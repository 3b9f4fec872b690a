"""The table of all methods: which class carries a call, and how long its lists may be."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from kvorum.core.limits import GET_MANY_KEYS_MAX, WATCH_RANGES_MAX
from kvorum.thrift.adapter.batches import GetManyCall, KeysCall
from kvorum.thrift.adapter.commits import CommitCall
from kvorum.thrift.adapter.identity import AuthenticateCall
from kvorum.thrift.adapter.leases import GrantLeaseCall, ListLeasesCall, RenewLeaseCall, RevokeLeaseCall
from kvorum.thrift.adapter.local import (
    ClusterHealthCall,
    CommittedVersionCall,
    DatabaseStatsCall,
    FaultCall,
    NodeInfoCall,
    PingCall,
    ReadConflictCall,
    ReadConflictRangeCall,
    StatusCall,
)
from kvorum.thrift.adapter.points import GetCall, ReadVersionCall, SetReadVersionCall, SnapshotGetCall
from kvorum.thrift.adapter.ranges import RangeCall, SnapshotRangeCall
from kvorum.thrift.adapter.watch import WatchCall
from kvorum.thrift.adapter.writes import DeleteCall, SetCall, StampedKeyCall, StampedValueCall
from kvorum.thrift.protocol.codec import METHODS, field_names, list_rules

if TYPE_CHECKING:
    from kvorum.thrift.adapter.call import Call
    from kvorum.thrift.protocol.scanner import ListRules
    from kvorum.thrift.settings import ThriftSettings

CallType: TypeAlias = "type[Call]"

CALL_TYPES: Final[dict[str, CallType]] = {
    "getReadVersion": ReadVersionCall,
    "snapshotRead": SnapshotGetCall,
    "atomicCommit": CommitCall,
    "get": GetCall,
    "setKey": SetCall,
    "deleteKey": DeleteCall,
    "getRange": RangeCall,
    "getMany": GetManyCall,
    "getKeys": KeysCall,
    "snapshotGet": SnapshotGetCall,
    "snapshotGetRange": SnapshotRangeCall,
    "addReadConflict": ReadConflictCall,
    "addReadConflictRange": ReadConflictRangeCall,
    "setReadVersion": SetReadVersionCall,
    "getCommittedVersion": CommittedVersionCall,
    "setVersionstampedKey": StampedKeyCall,
    "setVersionstampedValue": StampedValueCall,
    "watch": WatchCall,
    "grantLease": GrantLeaseCall,
    "renewLease": RenewLeaseCall,
    "revokeLease": RevokeLeaseCall,
    "listLeases": ListLeasesCall,
    "authenticate": AuthenticateCall,
    "setFaultInjection": FaultCall,
    "ping": PingCall,
    "getClusterHealth": ClusterHealthCall,
    "getDatabaseStats": DatabaseStatsCall,
    "getNodeInfo": NodeInfoCall,
    "getStatus": StatusCall,
}
assert set(CALL_TYPES) == set(METHODS), "the IDL and the table of methods differ"


def list_rules_by_name(settings: ThriftSettings) -> dict[bytes, ListRules]:
    """Limits of the lists in requests, by method name as on the wire."""
    rules = list_rules("atomicCommit", settings.conflict_items_max)
    for field_id, name in field_names("atomicCommit").items():
        if name == "operations":
            rules[field_id] = rules[field_id]._replace(count_max=settings.transaction_operations_max)
    return {
        b"atomicCommit": rules,
        b"watch": list_rules("watch", WATCH_RANGES_MAX),
        b"getMany": list_rules("getMany", GET_MANY_KEYS_MAX),
    }
