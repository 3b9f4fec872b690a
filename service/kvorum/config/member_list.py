"""What a list of members decides, for messages: the id of each node, and the address that clients get."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.config.endpoints import same_endpoint
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.config.settings import Settings

KEEPS_ITS_PLACE: Final = (
    "a node's id is its place in replica_endpoints, counted from 0. "
    "So a removed node keeps its place in that list, until another node gets its id"
)


def effective_endpoint(settings: Settings) -> str:
    """The node's advertised address, or the address that overrides ``[deployment] advertise_endpoint``."""
    if settings.deployment.advertise_endpoint is None:
        return settings.advertise_endpoint
    if settings.pod is not None:
        listed = settings.pod.member(settings.node_id).client_endpoint
    else:
        listed = settings.client_endpoints[settings.node_id]
    return settings.advertise_endpoint if same_endpoint(settings.advertise_endpoint, listed) else listed


def check_advertised_endpoint(settings: Settings) -> None:
    """Raise StartupError if clients would not get ``[deployment] advertise_endpoint``."""
    wanted, effective = settings.advertise_endpoint, effective_endpoint(settings)
    if wanted == effective:
        return
    msg = f'[deployment] advertise_endpoint = "{wanted}" has no effect: clients get {effective}'
    if settings.pod is not None:
        msg += ", the name of this pod. Remove it"
    else:
        msg += (
            " from replica_endpoints. Remove it. List the addresses for clients there, and the addresses for peers in "
            "[consensus] endpoints: docs/operations/configure.md#separate-addresses-for-clients-and-peers"
        )
    raise StartupError(msg)
