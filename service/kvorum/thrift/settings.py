"""What the edge takes from the configuration."""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.config.listening import EVERYWHERE
from kvorum.core import limits
from kvorum_idl.endpoints import DEFAULT_PORT


@dataclass(frozen=True, slots=True)
class ThriftSettings:
    """Port, bounds and switches of the client edge (contract sections 1.3, 8, 9, 12); times in seconds."""

    port: int = DEFAULT_PORT
    """0 takes any free port; `ThriftServer.port` tells which."""
    hosts: tuple[str, ...] = EVERYWHERE
    request_timeout_s: float = 10.0
    leader_wait_s: float = 4.0
    key_bytes_max: int = limits.KEY_BYTES_MAX
    value_bytes_max: int = limits.VALUE_BYTES_MAX
    transaction_bytes_max: int = limits.TRANSACTION_BYTES_MAX
    transaction_operations_max: int = limits.TRANSACTION_OPERATIONS_MAX
    conflict_items_max: int = limits.CONFLICT_ITEMS_MAX
    message_bytes_max: int = limits.MESSAGE_BYTES_MAX
    response_bytes_max: int = limits.RESPONSE_BYTES_MAX
    connections_max: int = limits.CONNECTIONS_MAX
    connections_set_by: str = "[limits] max_connections"
    """What an operator must raise to allow more connections."""
    connection_idle_s: float = 600.0
    """Idle time after which a connection may be closed in favour of a new one, only when the table is full."""
    faults_enabled: bool = False
    tls_required: bool = False
    """Whether requests on plain connections are refused."""
