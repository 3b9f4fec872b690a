"""The JSON that scripts and consoles of other releases read: `/status`, `kvorum status -o json` and the overview."""

import asyncio
import json
from typing import get_args, get_type_hints, is_typeddict

from kvorum.status.page import Page
from kvorum_client import KvorumClient
from kvorum_client._api.inspection import Inspector
from tests.process.console_page import command, started
from tests.support.waiting import eventually

IN_BOTH = """
    node_id:int cluster_id:str cluster_version:int algorithm:str engine:str read_consistency:str role:str
    membership:str term:int leader_id:int leader_endpoint:str commit_index:int applied_index:int uptime_seconds:int
    members.node_id:int members.voter:bool members.sickness:NoneType members.aside:bool
    connections.open:int connections.limit:int connections.set_by:str certificate_unusable:bool stopping:bool
    last_backup.time:str last_backup.time_ms:int last_backup.name:str last_backup.bytes:int last_backup.index:int
    last_backup.duration_ms:int scan.last_complete:NoneType scan.running:bool scan.progress:NoneType scan.incomplete:int
    scan.differing_groups:list access.closed:bool access.closed_wanted:bool access.may_close:bool access.problems:list
"""
CHECKS = """
    checks.member:bool checks.leader:bool checks.caught_up:bool checks.complete:bool checks.disk_space:bool
    checks.log_writable:bool checks.serving:bool
"""
OF_PAGE = """
    version:str incarnation:str members.client_endpoint:str members.health:str members.is_leader:bool
    members.last_contact_s:float
"""
OF_ROW = """
    endpoint:str low_watermark:int server_version:str sickness:NoneType aside:bool store_full:NoneType reachable:bool
    members.kv_endpoint:str members.peer_endpoint:NoneType members.last_contact_ms:int
"""
FOR_STRANGERS = """
    algorithm:str engine:str closed:bool closed_wanted:bool access_problems:int last_backup.time_ms:int
    backup_failed:bool archive:NoneType applied:dict step_s:float versions:list led_s:float retention_s:int
"""


def fields(value, path=""):
    """The path and the type of each field. A list stands for its first item."""
    if value and isinstance(value, list):
        return fields(value[0], path)
    if value and isinstance(value, dict):
        return set().union(*(fields(each, f"{path}.{name}".lstrip(".")) for name, each in value.items()))
    return {f"{path}:{type(value).__name__}"}


def declared(kind, path=""):
    """The paths of the fields of a type."""
    if not is_typeddict(kind):
        return {path}.union(*(declared(each, path) for each in get_args(kind)))
    return {path}.union(*(declared(each, f"{path}.{name}".lstrip(".")) for name, each in get_type_hints(kind).items()))


async def test_fields_stay_and_strangers_get_no_further_one(make_cluster, tmp_path):
    """The fields are those of 0.12.0, for a closed cluster with a backup. The type of the page has all its fields."""
    _, node = await started(make_cluster)
    await command(node, "snapshot", "save", f"{tmp_path}/backups/")
    await command(node, "access", "close")
    page, shown = await asyncio.to_thread(node.page), json.loads(await command(node, "status", "-o", "json"))

    assert fields(page) >= set((IN_BOTH + CHECKS + OF_PAGE).split())
    paths = {field.partition(":")[0] for field in fields(page | {"checks": {}, "limits_used": {}})}
    assert paths <= declared(Page)
    assert fields(shown["nodes"]) >= set((IN_BOTH + OF_ROW).split())
    assert fields(shown) >= {"leader:str", "problem:NoneType"}

    async with KvorumClient([node.endpoint]) as client:

        async def overview():
            _, told = await Inspector(client).overview()
            return told["closed"] and told["led_s"] and told

        assert fields(await eventually(overview, "the leader's overview")) == set((FOR_STRANGERS + CHECKS).split())
