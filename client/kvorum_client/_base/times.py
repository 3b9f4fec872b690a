"""
The times of the way to a node, in seconds. A time that follows from others is written as that sum or product.

`test_client_times.py` holds their relations, and compares them with the manual.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random


@dataclass(frozen=True, slots=True)
class Backoff:
    """Growing pauses with full jitter between half and the whole, so that clients do not come back in step."""

    first_s: float = 0.02
    factor: float = 2.0
    longest_s: float = 1.0

    def pause(self, failures: int, random: Random) -> float:
        """Seconds to wait after this many failures in a row (one or more)."""
        grown = math.prod([self.factor] * min(failures - 1, 30), start=self.first_s)  # a power could overflow
        return min(self.longest_s, grown) * (0.5 + 0.5 * random.random())


# --- waiting for an answer ---
USUAL_REPLY_S: Final = 0.05
"""Most replies come within this time, so waiting for one is cheaper than a second connection or another thread."""
STATUS_OVERDUE_S: Final = 0.2
"""A status needs no disk and no quorum. Until it is overdue, a node that others have given up may speak for itself."""
SUSPECT_S: Final = 0.5
"""Silence after which the client asks what is wrong. No follower begins an election sooner, so no news is missed."""
QUESTION_S: Final = 1.0
"""How long a question may take, and so the gap between probes. By then an election has replaced a silent leader."""
DEAD_LINK_S: Final = 10.0
"""Silence after which the kernel ends a connection. A watch asks again this often, to show that its link works."""
MOVE_WATCHES_S: Final = 2 * STATUS_OVERDUE_S
"""Watches and dials leave after a question has had no answer for so long. They lose no work when they move."""
MOVE_CALLS_S: Final = STATUS_OVERDUE_S + SUSPECT_S
"""The same for calls: the status is overdue, and the silence after that is suspect by itself."""
WITNESS_S: Final = 0.01
"""The longest wait for a witness after the leader's reply. A stalled follower costs the leader's round as much."""
LATENCY_CALLS: Final = 16
"""The latency of a node is the average over so many reads."""

# --- excuses for silence ---
USUAL_LATENESS_S: Final = 0.01
"""Timers are this late on a loop that is well."""
SLOW_HANDSHAKE_S: Final = 1.0
"""What a TLS handshake takes while all clients of a dead node dial at once."""
EXCUSE_S: Final = 2 * SLOW_HANDSHAKE_S
"""The longest silence that one excuse explains: slow handshakes, a late event loop, or overload."""

# --- asking ---
REFRESH_S: Final = 5.0
"""How old the list of members may be, as the guarantees promise. A program's activity is measured over this time."""
IDLE_S: Final = 60.0
"""How long an idle program keeps what it does not use: the statuses of other nodes, and a connection for watches."""
IDLE_PROBE_S: Final = 3.0
"""The gap between the probes of an idle program. It sets what thousands of idle watchers cost."""
LIVELY_PROBE_S: Final = 0.3
"""If changes came more often than this and then stop, the node may have frozen: two probes come this far apart."""
ELECTION_POLL_S: Final = 0.025
"""The least gap between two questions to a node while it elects. An election after a crash takes about as long."""
LAG_S: Final = 0.25
"""A node is behind if it has not applied what was committed this long ago. That is more than two heartbeats."""
MEMBER_GONE_S: Final = 3.0
"""Members speak to each other at least once a second. One that nobody has heard for this long is not there."""

# --- dialling ---
HANDSHAKE_LIMIT_S: Final = 5.0
"""A node ends a handshake after this time. So no dial gains from a longer life, and no rush lasts longer."""
REDIAL_S: Final = USUAL_REPLY_S + STATUS_OVERDUE_S
"""A dial is a round trip and a status. If it is overdue, another dial may reach another node."""
REACHED_REDIAL_S: Final = SLOW_HANDSHAKE_S + SUSPECT_S
"""The same for a dial that has reached a node, which may only be busy with handshakes."""
SLOW_LOOKUP_S: Final = REDIAL_S
"""A lookup of a name is slow if it makes its dial overdue. Only the answer of a slow lookup is used again."""

# --- trying again ---
RETRY: Final = Backoff()
"""Between the attempts of a call or a watch, and between the dials for watches."""
GIVEN_REST: Final = Backoff(first_s=0.05, longest_s=2.0)
"""After a failure of an address that the client was given. Calls may wait for this rest."""
SPARE_REST: Final = Backoff(first_s=2.0, longest_s=60.0)
"""After a failed dial that no call needs: to a discovered address, or for a further connection. It may never work."""
SHUN: Final = Backoff(first_s=30.0, longest_s=600.0)
"""After a discovered address had no spare room, or refused the login. Each new try costs a busy node a handshake."""
SLOW_ANSWER_KEPT_S: Final = SPARE_REST.longest_s
"""How long the answer of a slow lookup is used: until the dial that follows the longest rest."""
