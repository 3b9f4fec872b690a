"""Times and sizes of the links, each with its reason. They are not configurable."""

from __future__ import annotations

from typing import Final

from kvorum.core.limits import KEY_BYTES_CEILING

CONNECT_TIMEOUT_S: Final = 3.0
"""For TCP and TLS, once the name is resolved: enough for one lost SYN, which is repeated after 1 s."""

HANDSHAKE_TIMEOUT_S: Final = 3.0
"""From the connection to the answer. A paused process accepts connections but never answers."""

BACKOFF_S_MIN: Final = 0.05
"""First pause before dialling again; short, so that a restarted peer is found at once."""

BACKOFF_S_MAX: Final = 1.0
"""Longest pause. A peer that comes back waits at most this long; a dead one costs one attempt a second."""

REDIAL_PAUSES_S: Final = (0.0, 0.01)
"""Pauses before the first dials after the other side has closed a link. If these dials fail, nobody listens there."""

SILENT_S_MIN: Final = 0.05
SILENT_ROUND_TRIPS: Final = 4
"""An address is silent if TCP has not connected after so many round trips, and at least `SILENT_S_MIN`."""

STEADY_S: Final = 1.0
"""After a link was up for this long, the pauses start from the shortest one again."""

TICK_S: Final = 1.0
"""Pings go out and silence is counted once per tick."""

PING_TICKS_MAX: Final = 5
"""Ticks without a pong after which the peer counts as gone; longer than any pause that causes no election."""

QUIET_TICKS_MAX: Final = 15
"""Ticks without a byte after which an incoming connection is dropped; its dialler pings every tick."""

GREETING_CONNECTIONS_MAX: Final = 64
"""Incoming connections without a finished handshake; more than any cluster opens at once."""

RECEIVE_BUFFER_BYTES: Final = 256 * 1024
"""Most bytes that one read can return."""

LARGE_FRAMES_BYTES_MAX: Final = 128 * 1024 * 1024
"""Unfinished frames that are larger than that, of all callers together: twelve of the largest transactions."""

UNREAD_PONG_BYTES_MAX: Final = 4096
"""A caller that leaves more unread gets no further pongs. A node gives up after `PING_TICKS_MAX` pings."""

WRITE_HIGH_BYTES: Final = 512 * 1024
"""With more bytes in the transport, bulk frames wait in our own queue, where urgent ones can overtake them."""

WRITE_LOW_BYTES: Final = 128 * 1024
"""With fewer bytes in the transport, waiting bulk frames are sent."""

FRAME_OVERHEAD_BYTES: Final = 256
"""Added to the size of each waiting frame, so that the limit on bytes also limits the number of small frames."""

LOG_REPEAT_S: Final = 30.0
"""The same warning is logged at most once in this time."""

LOG_REASONS_MAX: Final = 8
"""Different warnings about one subject in that time."""

LOG_SUBJECTS_MAX: Final = 256
"""Subjects whose warnings are remembered; with more, all are forgotten."""

STOP_FLUSH_S: Final = 0.5
"""How long `stop` waits for written bytes to be sent before it cuts the connections."""

STREAMS_MAX: Final = 4
"""Streams that this node serves at once. More would not be faster, because they share the reads of the store."""

STREAM_REQUEST_BYTES_MAX: Final = 2 * KEY_BYTES_CEILING + 1024
"""A request names a snapshot and a position in it, which is at most one key, in hexadecimal."""

STREAM_IDLE_S: Final = 15.0
"""How long to wait for the next bytes; a healthy node produces an item within milliseconds."""

STREAM_STALL_S: Final = 60.0
"""A peer that reads nothing for this long is cut off; a store that stalls during an install recovers sooner."""

STREAM_WRITE_HIGH_BYTES: Final = 512 * 1024
"""With more bytes in the transport of a stream, the next item is not produced yet: about two items."""
