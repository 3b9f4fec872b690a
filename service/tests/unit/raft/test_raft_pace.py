"""What a busy leader holds back, and that nobody waits for it longer than until the reminder."""

from kvorum.core.machine import PeerWaits, Proposed, ReadAsked, Remind, Reminded, Send, TransferAsked
from kvorum.raft.pace import HELD_BYTES_MAX
from kvorum_sim.cores.world import World

WRITE = Proposed([b"x"], 0)


def deliver(world, deaf=None):
    """Deliver all letters, in order; returns the nodes that got any."""
    reached = set()
    while world.letters:
        letter = world.letters.pop(0)
        if letter.to != deaf:
            reached.add(letter.to)
            world.deliver(letter)
    return reached


def busy(voters=3):
    """A busy leader 0 with nothing held back; the lower a follower's id, the sooner it has answered."""
    world = World(voters)
    world.auto_persist = True
    for _ in range(3):
        world.tick(0, 0.02)
    deliver(world)
    for number in range(4):
        for event in (WRITE, ReadAsked(number), Reminded()):
            world.feed(0, event)
            deliver(world)
    return world


def applied(world):
    return [len(node.applied) for node in world.nodes.values()]


def receivers(effects):
    return [effect.to for effect in effects if isinstance(effect, Send)]


def test_busy_leader_asks_only_a_majority():
    """Writes and reads are decided with the fastest followers, and one reminder is asked for."""
    world = busy(5)
    before = applied(world)[0]
    effects = []
    for event in (WRITE, ReadAsked(10), WRITE):
        effects += world.feed(0, event)
        assert deliver(world) == {0, 1, 2}
    assert applied(world)[0] == before + 2
    assert world.nodes[0].served[10] == before + 1
    assert sum(isinstance(effect, Remind) for effect in effects) == 1


def test_reminder_brings_all_followers_level_with_one_message_each():
    """Then nothing is left, and no further reminder is asked for."""
    world = busy()
    before = applied(world)[0]
    for _ in range(3):
        world.feed(0, WRITE)
        deliver(world)
    assert applied(world) == [before + 3, before, before]
    assert sorted(receivers(world.feed(0, Reminded()))) == [1, 2]
    deliver(world)
    assert applied(world) == [before + 3] * 3
    assert world.feed(0, Reminded()) == []


def test_stalled_follower_costs_one_reminder():
    """The other follower then decides, and gets the next write and the next round at once."""
    world = busy()
    before = applied(world)[0]
    world.feed(0, WRITE)
    world.feed(0, ReadAsked(10))
    deliver(world, deaf=1)
    assert (applied(world)[0], 10 in world.nodes[0].served) == (before, False)
    for event in (Reminded(), WRITE, ReadAsked(11)):
        world.feed(0, event)
        deliver(world, deaf=1)
    assert applied(world)[0] == before + 2
    assert {10, 11} <= world.nodes[0].served.keys()


def test_follower_whose_clients_wait_is_kept_level():
    """It gets what was held back, and the following entries and commits, without a reminder."""
    world = busy()
    for event in (WRITE, PeerWaits(2), WRITE):
        world.feed(0, event)
        deliver(world)
        assert event is WRITE or applied(world)[2] == applied(world)[0]
    assert applied(world)[2] == applied(world)[0] > applied(world)[1]


def test_lost_reminder_is_made_up_for_and_a_quiet_leader_holds_nothing_back():
    """The next heartbeat sends everything; after quiet ticks a write reaches all nodes at once."""
    world = busy()
    world.feed(0, WRITE)
    deliver(world)
    for _ in range(6):
        world.tick(0, 0.02)
        deliver(world)
    assert len(set(applied(world))) == 1
    assert receivers(world.feed(0, WRITE)) == [1, 2]
    deliver(world)
    assert len(set(applied(world))) == 1


def test_large_batch_and_hand_over_are_not_held_back():
    """A large batch goes to all followers, and a late follower can take over without a reminder."""
    assert receivers(busy().feed(0, Proposed([bytes(HELD_BYTES_MAX)], 0))) == [1, 2]
    world = busy()
    world.feed(0, WRITE)
    world.feed(0, TransferAsked(2))
    deliver(world)
    assert world.leader().node_id == 2
