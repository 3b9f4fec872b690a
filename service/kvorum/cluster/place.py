"""Whether a data directory belongs to the node that was started on it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvorum.config.endpoints import same_endpoint
from kvorum.config.member_list import KEEPS_ITS_PLACE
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
    if listed and seat is not None and own is not None:
        _check_seat(configuration, seat, node_id, own)


def _check_seat(configuration: Configuration, seat: Member, node_id: NodeId, own: Member) -> None:
    msg = f"this data directory belongs to node {seat.node_id}"
    if seat.node_id != node_id:
        msg += (
            f", and it was started as node {node_id}. {_gap_hint(configuration, seat)}"
            f"Name that node's own directory with --db-path, or start this one with --node-id {seat.node_id}"
        )
    elif not same_endpoint(seat.peer_endpoint, own.peer_endpoint):
        msg += (
            f" at {seat.peer_endpoint or 'no peer endpoint, for it ran alone'}, and it was started at "
            f"{own.peer_endpoint}. {_gap_hint(configuration, seat)}"
        )
        if seat.peer_endpoint:
            msg += "If that is the same place, give the list of nodes the name that the cluster knows. "
        msg += (
            f"{_how_to_move(configuration, own)} To make a new cluster from a copy: "
            "`kvorum snapshot save --from-directory`, then `kvorum snapshot restore`"
        )
    else:
        return
    raise StartupError(msg)


def _gap_hint(configuration: Configuration, seat: Member) -> str:
    """A hint for a node that a list of only the present members would put in the wrong place."""
    members_before = sum(member.node_id < seat.node_id for member in configuration.members)
    return f"Check the list first: {KEEPS_ITS_PLACE}. " if members_before < seat.node_id else ""


def _how_to_move(configuration: Configuration, own: Member) -> str:
    """Only another voter can fill an empty directory."""
    if set(configuration.voters) == {own.node_id}:
        return (
            "Keep this directory: the node is the only voter, so it may hold the only copy of the data. "
            "To use the new list: run `kvorum member relocate --config FILE`, and start the node again. "
            "Then add each further node with `kvorum member add`."
        )
    return (
        f"To move the node: `kvorum member replace {own.node_id} --endpoint {own.client_endpoint}`, then start it "
        "there with an empty directory. To move the whole cluster: stop all nodes, and run `kvorum member relocate "
        "--config FILE` for each."
    )
