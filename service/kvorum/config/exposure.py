"""
Checks who can reach a node that is about to start: its clients and peers must, and strangers must not pose as peers.

These checks are no part of `load`, because commands that only read a node's file do not know its ``--listen``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvorum.config.listening import addresses_of, is_loopback
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from kvorum.config.settings import Settings

UNPROVEN_PEERS: Final = (
    "in a closed cluster, whoever reaches this node's peer port could pose as a node and take all data. Give the nodes "
    "[tls] cert_file, key_file and ca_file (docs/operations/encrypt.md). If only the nodes can reach that port, write "
    '[tls] peers = "accept" on every node'
)


def check_exposure(settings: Settings) -> None:
    """Raise StartupError if the node would listen on too few addresses, or would undermine a closed cluster."""
    if unheard := _unheard_host(settings):
        msg = (
            f"this node listens on loopback only, but others call it at {unheard}. Name that address with --listen or "
            '[deployment] listen, or write "*" for every interface. Unless the cluster is closed, whoever reaches the '
            "node there can read and change all data (docs/security.md)"
        )
        raise StartupError(msg)
    if takes_unproven_peers(settings) and settings.forms_closed:
        raise StartupError(UNPROVEN_PEERS)


def takes_unproven_peers(settings: Settings) -> bool:
    """Whether other machines could pose as peers, and no setting says that this is wanted."""
    is_protected = settings.tls.ca_file is not None or all(map(is_loopback, settings.deployment.listen))
    return settings.multi_node and settings.tls.peers is None and not is_protected


def _unheard_host(settings: Settings) -> str | None:
    """A host at which others call this node in vain, because it listens on loopback only."""
    listen = settings.deployment.listen
    if not all(map(is_loopback, listen)):
        return None
    # A relay on this machine may pass on what comes to another loopback address.
    hosts = [host for host in settings.own_hosts if not is_loopback(host)]
    if settings.is_listen_default:
        # No lookup: many hosts files lead the machine's own name to loopback, which other machines don't reach.
        return next(iter(hosts), None)
    if not settings.multi_node:
        return None  # it may advertise the address of a proxy
    heard = {address for host in listen for address in addresses_of(host)}
    return next((host for host in hosts if not _leads_to(host, heard)), None)


def _leads_to(host: str, addresses: set[str]) -> bool:
    try:
        return not addresses.isdisjoint(addresses_of(host))
    except StartupError:
        return False
