"""When scans begin, and how their results are judged."""

from types import SimpleNamespace

import pytest
import structlog

from kvorum.consensus.base.contacts import Contacts
from kvorum.core.cluster import Configuration, Member
from kvorum.integrity.scan import Scan
from kvorum.integrity.scan_note import Note, Replica, Round

HOUR_S = 3600
FIRST, SECOND = Round(1, 100, 5000), Round(2, 200, 1000)


def members(*incarnations):
    return Configuration.of(Member(n, f"h{n}:9090", f"h{n}:7090", incarnation=i) for n, i in enumerate(incarnations))


def notes(hashes, scan=FIRST):
    """One letter for each node's hash, or a dash if the node has none."""
    return [Note(latest=scan, own=None if each == "-" else Replica(n, 1, each)) for n, each in enumerate(hashes)]


@pytest.mark.parametrize(
    ("hashes", "is_complete", "groups"),
    [
        ("aaa", True, []),
        ("aa-", False, []),
        ("baa", True, [[1, 2], [0]]),
        ("-ab", False, [[1], [2]]),
        ("abc", True, [[0], [1], [2]]),
    ],
)
def test_results_are_compared(hashes, is_complete, groups):
    """A missing result is neither a difference nor a success."""
    own, *others = notes(hashes)
    own.compare(others, members(1, 1, 1))
    assert (own.complete == FIRST, own.groups()) == (is_complete, groups)


def test_results_of_another_round_or_a_replaced_directory_do_not_count():
    """Their hashes are those of other states."""
    own, _, replaced = notes("a-b")
    own.compare([notes("-c", SECOND)[1], replaced], members(1, 1, 2))
    assert (own.complete, own.groups()) == (None, [])


@pytest.mark.parametrize(
    ("hashes", "incarnation", "stays"), [("cc-", 1, True), ("c-d", 1, True), ("ccc", 1, False), ("---", 2, False)]
)
def test_difference_stays_until_a_complete_scan_or_a_new_volume(hashes, incarnation, stays):
    """A scan that lacks a node neither ends nor shortens the report."""
    before, *others = notes("aab")
    before.compare(others, members(1, 1, 1))
    own, *others = notes(hashes, SECOND)
    own.unequal = Note.decode(before.encode()).unequal
    own.compare(others, members(1, 1, incarnation))
    assert own.groups() == ([[0, 1], [2]] if stays else [])


def test_note_with_a_flipped_bit_is_refused():
    """A changed hash would be a false alarm."""
    with pytest.raises(ValueError, match="checksum"):
        Note.decode(notes("b")[0].encode().replace(b'"b"', b'"c"'))


class LoneNode:
    """Stands for the consensus and the reader of a single node, so that days can pass in steps of an hour."""

    is_reading = False

    def __init__(self, file):
        self.file, self.hour, self.clock_error_s, self.scans, self.finishes = file, 0, 0, [], True
        self.standing = SimpleNamespace(
            node_id=0, incarnation=1, members=members(1), stopping=False, may_serve=True, applied_index=7
        )
        self.standing.machine = SimpleNamespace(last_index=7)
        self.contacts, self.settings = Contacts(0, 2, 0), SimpleNamespace(version="1")
        self.applier = SimpleNamespace(forget_stop=lambda _: None)

    def clock(self):
        return self.status.uptime_s

    def wall_ms(self):
        return 1000 * (self.hour * HOUR_S + self.clock_error_s)

    def obstacle(self):
        return None

    def begin(self, on_hash):
        self.scans.append(self.hour)
        if self.finishes:
            on_hash("a")

    async def ended(self):
        pass

    async def live(self, hours):
        """One process, from its start to its end."""
        self.status = SimpleNamespace(uptime_s=0)
        scan = Scan(24 * HOUR_S, self, self, self.file, self.wall_ms, structlog.get_logger())
        for _ in range(hours):
            self.hour += 1
            self.status.uptime_s += HOUR_S
            scan.look()
            await scan.stop()


@pytest.mark.parametrize("hours", [5, 20, 100])
async def test_restarts_neither_prevent_a_scan_nor_start_one(tmp_path, hours):
    """The schedule is the same however long a process lives."""
    node = LoneNode(tmp_path / "scan")
    for _ in range(100 // hours):
        await node.live(hours)
    assert node.scans == [24, 48, 72, 96]


async def test_interrupted_scan_is_repeated_within_hours(tmp_path):
    """So a restart at the same hour of each day does not meet every scan."""
    node = LoneNode(tmp_path / "scan")
    node.finishes = False
    await node.live(24)
    node.finishes = True
    await node.live(30)
    assert node.scans == [24, 27, 51]


async def test_clock_that_was_years_ahead_puts_no_scan_off(tmp_path):
    """The stored date of the last scan lies in the future."""
    node = LoneNode(tmp_path / "scan")
    node.clock_error_s = 10**8
    await node.live(30)
    node.clock_error_s = 0
    await node.live(30)
    assert node.scans == [24, 31, 55]
