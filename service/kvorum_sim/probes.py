"""
Rare states that the histories of a campaign must have reached; otherwise they prove little.

Each probe counts how often a state was reached. If one is still zero after many histories, the campaign fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping


class _Frequent:
    """Each is reached in a tenth of the histories or more, so that no short campaign misses one by chance."""

    TAIL_OVERWRITTEN: Final = "uncommitted tail overwritten"
    LEADER_DEPOSED: Final = "leader deposed"
    ELECTION_LOST: Final = "candidacy lost"
    OLD_TERM_COMMITTED: Final = "entries of an earlier term committed by a later leader"
    COMMIT_BEFORE_OWN_SYNC: Final = "entry committed before the leader's own disk had it"
    VOTE_AFTER_RESTART: Final = "vote given by a restarted node"
    UNTOLD_GROUP: Final = "group found durable that nobody was told of"
    REPLAY: Final = "state machine replayed the log after a restart"
    SEGMENT_BEGUN: Final = "log went on in a new segment"
    DISK_FAILED: Final = "node ended by a failing disk"
    WRITE_UNKNOWN: Final = "write with an unknown outcome"
    UNKNOWN_APPLIED: Final = "write with an unknown outcome that took effect"
    UNKNOWN_LOST: Final = "write with an unknown outcome that never took effect"
    CONFLICT: Final = "transaction refused for a conflict"
    NO_LEADER: Final = "call refused for want of a leader"
    SNAPSHOT_INSTALLED: Final = "snapshot installed"
    SNAPSHOT_OVER_TAIL: Final = "snapshot installed over an uncommitted tail"
    LOG_CUT: Final = "log cut"
    VERSION_RAISED: Final = "cluster version raised"
    UPGRADED: Final = "node of an earlier release upgraded"
    DEDUPLICATED: Final = "retry answered from its session"
    CLIENT_DEDUPLICATED: Final = "retry of a client answered from the recorded outcome"
    CLIENT_FAILOVER: Final = "client went to another node in the middle of a commit"
    WATCH_MOVED: Final = "watch went on at another node"
    CLIENT_RESOLVED: Final = "unknown outcome resolved by a retry of the client"
    PLACE_REFUSED: Final = "directory refused to start at another endpoint"
    LEASE_ENDED: Final = "lease ended by its time"
    LEASE_OUTLIVED_LEADER: Final = "lease renewed by leaders of different terms"
    KEY_ENDED: Final = "key ended by its time"
    REPLY_TORN: Final = "connection of a client cut in the middle of a reply"
    GIVEN_UP_APPLIED: Final = "write that was given up took effect"
    GIVEN_UP_LOST: Final = "write that was given up never took effect"


class _OfPrograms:
    """Reached by `kvorum_sim.programs`."""

    HOLDER_DIED: Final = "program died while it held a lock or a lease"
    HOLDER_REVOKED: Final = "lease of a lock's holder revoked"
    WAITER_REVOKED: Final = "lease of a lock's waiter revoked"
    WAITER_CONFIRMED: Final = "confirm called for a lock that was not held"
    WAITER_TIMED_OUT: Final = "waiter timed out while there was no leader"
    WAITER_OUTLASTED: Final = "waiter got its lock after an outage longer than its lease"
    LOST_BUT_COMMITTED: Final = "lock lost while a commit that took effect was under way"
    KEY_RAN_OUT: Final = "key ran out during an outage"
    WATCH_OUTLASTED: Final = "watch went on after all nodes were down"
    FEED_IN_BACKLOG: Final = "feed held an expired key during a backlog"
    WRONG_LEADER: Final = "outage of a leader with a wrong wall clock"
    WRONG_FOLLOWER: Final = "outage while a follower's wall clock is wrong"
    CLOCK_AHEAD: Final = "outage while a wall clock is ahead"
    CLOCK_BEHIND: Final = "outage while a wall clock is behind"


class _OfCache:
    """Reached by `kvorum_sim.cache`."""

    CACHE_FORWARDED: Final = "cache: call forwarded by a follower"
    CACHE_DEPOSED_READ: Final = "cache: deposed leader asked to read"
    CACHE_DEPOSED_WRITE: Final = "cache: deposed leader asked to write"
    CACHE_STALE: Final = "cache: plain read gave an older value within its limit"
    CACHE_LED_AGAIN: Final = "cache: process served in a second leadership"
    CACHE_REPEATED: Final = "cache: repeated write answered from its outcome"
    CACHE_EXCLUDED: Final = "cache: write arrived after a later one of its client"
    CACHE_OTHER_EPOCH: Final = "cache: write named the epoch of another leadership"
    CACHE_EPOCH_ENDED: Final = "cache: write named an epoch that its leader has forgotten"
    CACHE_DROPPED: Final = "cache: write dropped, because it may have been done"
    CACHE_QUICK_GET: Final = "cache: prepared get answered on a line"
    CACHE_QUICK_SET: Final = "cache: prepared write answered on a line"
    CACHE_LATE_SET: Final = "cache: prepared write without its reply in time"
    CACHE_ON_LINE: Final = "cache: other call of a blocking program answered on a line"
    CACHE_TOLD: Final = "cache: program learnt of another's write through the store"


class _OfWitnesses:
    """Each is reached in most histories of `kvorum_sim.witnesses`."""

    WITNESSED_GET: Final = "witnesses: get confirmed"
    WITNESSED_MANY: Final = "witnesses: getMany confirmed"
    WITNESSED_RANGE: Final = "witnesses: range confirmed"
    WITNESSED_WRITE: Final = "witnesses: write of the cache confirmed"
    WITNESSED_LATE: Final = "witnesses: confirmed call left to the loop"
    WITNESSED_INTERRUPTED: Final = "witnesses: caller interrupted"
    VOID_READ: Final = "witnesses: read void"
    VOID_WRITE: Final = "witnesses: write of the cache void"
    ROUND_SPARED: Final = "witnesses: leader answered without a round"
    ROUND_KEPT: Final = "witnesses: node did not take the marks"
    MARKS_AT_DEPOSED: Final = "witnesses: marks reached a deposed leader"


class Probe(_Frequent, _OfPrograms, _OfCache, _OfWitnesses):
    """Names of all the states."""

    CONFIGURATION_ROLLED_BACK: Final = "uncommitted configuration rolled back"
    TORN_TAIL: Final = "torn tail cut at a restart"
    DISK_FULL: Final = "node silent while its disk is full"
    DISK_FULL_LEADER: Final = "leader silent while its disk is full"
    STORE_FULL: Final = "node silent while its store has no space"
    STORE_FULL_LEADER: Final = "leader silent while its store has no space"
    DAMAGE_REFUSED: Final = "damaged log refused at the start"
    DAMAGE_EXIT: Final = "damage: process ended"
    START_FAILED: Final = "damage: start failed"
    STUCK: Final = "damage: node stuck"
    READ_ERROR_PASSED: Final = "damage: read error passed"
    CHECKSUM_INHERITED: Final = "damage: restart with the mark of a wrong checksum"
    REBUILT: Final = "rebuild: done"
    REBUILT_LEADER: Final = "rebuild: done on a node that led"
    REBUILT_STUCK: Final = "rebuild: done on a stuck node"
    REBUILT_BY_ITSELF: Final = "rebuild: done without a request"
    REBUILT_BESIDE_SLOW: Final = "rebuild: done beside a slow voter"
    SNAPSHOT_BESIDE_SLOW: Final = "snapshot installed beside a slow voter"
    REBUILD_FAILED: Final = "rebuild: given up"
    REBUILD_CRASHED: Final = "rebuild: ended by a crash"
    START_REFUSED: Final = "start refused because the disk is full"
    SYNC_HANGS: Final = "node silent while a sync hangs"
    STEPPED_ASIDE: Final = "sick node stepped aside"
    GIVEN_UP_EXCLUDED: Final = "write reached the log after its fence"
    MEMBER_CHANGED: Final = "committed change of the members"
    TRANSFERRED: Final = "leadership handed over on request"
    WATCH_TOO_OLD: Final = "watch was told that history is gone"
    COPY_DOUBTED: Final = "node on an older copy of its disk told that it has promised more"
    RECORD_CLEARED: Final = "genesis record of a cluster that never was cleared by an operator"


class CopyProbe:
    """Reached by `kvorum_sim.copies`. Only a campaign of those histories asks for these."""

    LOSS_ON_LEADER: Final = "copies: leader lost a key"
    OUTVOTED: Final = "copies: node outvoted"
    CALL_REFUSED: Final = "copies: outvoted node refused a plain client"
    UNSOUND_LEADER: Final = "copies: unsound node led nodes that were behind"
    SPREAD_UNNOTICED: Final = "copies: loss spread before a scan had decided"
    REFUSED_FOR_DAMAGE: Final = "copies: change refused for the last sound copy"
    REFUSED_IN_DISPUTE: Final = "copies: change refused in a dispute"
    BESIDE_RESTARTED: Final = "copies: change beside unsound nodes that had just started"
    SEAT_KEPT: Final = "copies: last sound volume came back to its seat"
    ONE_VOTER: Final = "copies: one voter left"
    LOST_BY_FORCE: Final = "copies: last sound copy given up by force"
    HEALED: Final = "copies: all nodes served all keys again"


def _names(group: type) -> tuple[str, ...]:
    return tuple(getattr(group, name) for name in dir(group) if name.isupper())


PROBES: Final = _names(Probe)
FREQUENT: Final = _names(_Frequent)
OF_PROGRAMS: Final = _names(_OfPrograms)
OF_CACHE: Final = _names(_OfCache)
OF_WITNESSES: Final = _names(_OfWitnesses)
OF_COPIES: Final = _names(CopyProbe)


def missing(reached: Mapping[str, int], wanted: tuple[str, ...] = PROBES) -> list[str]:
    """Probes at zero."""
    return [probe for probe in wanted if not reached.get(probe)]
