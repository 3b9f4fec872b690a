"""Whether a data directory belongs to the node that was started on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.config.endpoints import same_endpoint
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.core.cluster import Configuration, Member
    from kvorum.core.ids import Incarnation, NodeId


def check_place(
    configuration: Configuration, incarnation: Incarnation, node_id: NodeId, own: Member | None, *, listed: bool
) -> None:
    """
    Refuse a data directory that belongs to another node id or endpoint.

    A copy of a directory, started elsewhere, would act towards the members as if it were the original.

    Args:
        configuration: Members that the directory's log names.
        incarnation: Of the directory.
        node_id: Of the node that was started.
        own: That node as its list of nodes has it.
        listed: Whether it has such a list.

    Raises:
        StartupError: It belongs elsewhere; the text says what to do.
    """
    seat = next((m for m in configuration.members if m.incarnation == incarnation), None)
    if not listed and len(configuration.members) > 1:
        node = "N" if seat is None else seat.node_id
        msg = (
            f"this data directory belongs to node {node} of a cluster of {len(configuration.members)}, and it was "
            "started without a list of the nodes. Start it with the cluster's file, in which [deployment] "
            f"replica_endpoints names them: `kvorum serve --config FILE --node-id {node}`"
        )
        raise StartupError(msg)
    if not listed or seat is None or own is None:
        return
    msg = f"this data directory belongs to node {seat.node_id}"
    if seat.node_id != node_id:
        msg += (
            f", and it was started as node {node_id}. Name that node's own directory with --db-path, or start this one "
            f"with --node-id {seat.node_id}"
        )
    elif not same_endpoint(seat.peer_endpoint, own.peer_endpoint):
        msg += (
            f" at {seat.peer_endpoint or 'no peer endpoint, for it ran alone'}, and it was started at "
            f"{own.peer_endpoint}. If that is the same place, give the list of nodes the name that the cluster knows. "
            f"To move the node: `kvorum member replace {node_id} --endpoint {own.client_endpoint}`, then start it "
            "there with an empty directory. To move the whole cluster: stop all nodes, and run `kvorum member relocate "
            "--config FILE` for each. To make a new cluster from a copy: `kvorum snapshot save --from-directory`, then "
            "`kvorum snapshot restore`"
        )
    else:
        return
    raise StartupError(msg)
