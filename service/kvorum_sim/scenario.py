"""
Plays one history: a seed decides what happens, and the result is a verdict.

`examine` always returns a verdict: the history counts, is inconclusive because too little happened, or has failed.
`play_out` raises an error instead.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
import traceback
from collections import Counter
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.algorithms import DEFAULT
from kvorum_sim import births, damage, nemesis, rebuilds, scans, sick_nodes, slow_voters
from kvorum_sim.applications import Applications
from kvorum_sim.cache import story as cache_story
from kvorum_sim.cache.programs import PAUSE_S
from kvorum_sim.calls import Violation
from kvorum_sim.copies import story as copies_story
from kvorum_sim.copies.episodes import CALLED
from kvorum_sim.copies.stage import GAP_S
from kvorum_sim.leases import HOLDERS, Holders
from kvorum_sim.linearizability import Outcome, check
from kvorum_sim.members import settle_members
from kvorum_sim.model import Reference, judge
from kvorum_sim.probes import Probe
from kvorum_sim.process import Bounds
from kvorum_sim.programs import story
from kvorum_sim.restarts import heal, is_upgraded, upgrade
from kvorum_sim.space import story as space_story
from kvorum_sim.witnesses import story as witness_story
from kvorum_sim.workload import CLIENTS, SHARED_KEYS, Workload, counter
from kvorum_sim.world import World

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kvorum.core.ids import Index

DECIDED_MIN: Final = 300
"""Client operations with a known outcome; a history with fewer is inconclusive."""
SETTLED_S: Final = 30.0
"""All nodes must agree within this time after the last fault."""
STORY_S_MAX: Final = 240.0
FINAL_TRIES: Final = 5
EDGE_EVERY: Final = 3
"""One seed in this many uses kvorum_client and the Thrift edge."""
BIRTH_EVERY: Final = 4
"""One seed in this many begins with faults while the cluster forms."""
PROGRAMS_EVERY: Final = 6
"""One seed in this many runs programs with locks, leases and watches."""
SICK_EVERY: Final = 12
"""One seed in this many has sick nodes, and checks how long they hold clients up."""
CACHE_EVERY: Final = 12
"""One seed in this many runs programs that use the memory cache. Every second of them is about witnesses."""
DAMAGE_EVERY: Final = 5
"""One seed in this many adds damage of running nodes to its mix of faults."""
REBUILD_PERIOD: Final = 20
REBUILD_REMAINDERS: Final = (5, 13, 15)
"""These seeds of each period add rebuilds."""
SLOW_VOTERS: Final = {7: slow_voters.IN_SNAPSHOT, 11: slow_voters.IN_REBUILD}
"""These seeds of the same period add a slow voter."""
DAMAGE_FROM: Final = 24
"""Lower seeds have none of these: seeded bugs rely on their histories."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """What a seed decides."""

    seed: int
    nodes: int
    kinds: tuple[str, ...]
    faults: int
    """How many faults of each kind."""
    gap_s: float
    pause_s: float
    bounds: Bounds
    edge: bool
    """Whether clients use kvorum_client and the Thrift edge; otherwise they call the routing of the nodes."""
    birth: str = ""
    """One of `births.KINDS` if there are faults while the cluster forms."""
    programs: bool = False
    """Whether the clients are those of `kvorum_sim.programs`."""
    cache: bool = False
    """Whether they are those of `kvorum_sim.cache` or `kvorum_sim.witnesses`."""

    @classmethod
    def drawn(
        cls,
        seed: int,
        kinds: tuple[str, ...] | None = None,
        *,
        edge: bool | None = None,
        algorithm: str = DEFAULT,
        short: bool = False,
    ) -> Scenario:
        """Draw the kinds of fault, three or five nodes, and a speed; ``short``: fewer faults."""
        if kinds is not None and _has_copies(kinds):
            return cls._of_copies(seed, kinds, algorithm)
        if kinds is not None and space_story.KIND in kinds:
            return cls._of_space(seed, algorithm)
        if edge is not False and _has_cache(seed, kinds):
            return cls._of_cache(seed, kinds, algorithm, short=short)
        return cls._of_store(seed, kinds, algorithm, edge=edge, short=short)

    @classmethod
    def _of_store(
        cls, seed: int, kinds: tuple[str, ...] | None, algorithm: str, *, edge: bool | None, short: bool
    ) -> Scenario:
        """One to three kinds of fault; ``short``: a third of the faults."""
        chance = random.Random(f"scenario {seed}")
        drawn = _with_slow_nodes(seed, _met_by_the_store(seed, chance.sample(_DRAWN, chance.choice((1, 2, 2, 3)))))
        drawn = _with_slow_voter(seed, _with_rebuilds(seed, _with_damage(seed, drawn)))
        programs = edge is not False and _has_programs(seed, kinds)
        edge = _has_edge(seed, kinds) if edge is None else edge
        if edge:
            drawn = _faults_with_edge(seed, drawn, short=short)
        birth = _birth(seed, kinds)
        kinds = tuple(kind for kind in kinds or drawn if kind not in births.KINDS)
        bounds = Bounds(
            retain_entries=chance.choice((5, 20, 100, 10_000)),
            flush_entries=chance.choice((10, 30, 100, 50_000)),
            algorithm=algorithm,
            earlier=frozenset() if any((birth, programs, _has_sick_nodes(seed, kinds))) else _earlier(seed),
            rebuild_damaged=rebuilds.AUTOMATIC in kinds,
            scan_interval_s=scans.INTERVAL_S * (scans.SCANS in kinds),
        )
        nodes, faults = chance.choice((3, 3, 3, 5)), chance.randrange(10, 16) / max(1, len(kinds))
        return cls(
            seed,
            nodes,
            kinds,
            math.ceil((story.ROUNDS if programs else faults) / (3 if short else 1)),
            chance.choice((0.1, 0.3, 0.6)),
            chance.choice((0.02, 0.05)),
            bounds,
            edge,
            birth,
            programs,
        )

    @classmethod
    def _of_cache(cls, seed: int, kinds: tuple[str, ...] | None, algorithm: str, *, short: bool) -> Scenario:
        chosen = tuple(kind for kind in kinds or () if kind != cache_story.ANY)
        drawn_kinds = witness_story.drawn_kinds if seed // CACHE_EVERY % 2 else cache_story.drawn_kinds
        kinds = chosen or drawn_kinds(seed)
        nodes = random.Random(f"scenario {seed}").choice((3, 3, 3, 5))
        return cls(
            seed,
            nodes=max(nodes, witness_story.voters_min(kinds)),
            kinds=kinds,
            faults=1 if short else cache_story.ROUNDS,
            gap_s=cache_story.GAP_S,
            pause_s=PAUSE_S,
            bounds=Bounds(algorithm=algorithm),
            edge=True,
            cache=True,
        )

    @classmethod
    def _of_copies(cls, seed: int, kinds: tuple[str, ...], algorithm: str) -> Scenario:
        """The logs are short, so that nodes soon need a snapshot."""
        chance = random.Random(f"scenario {seed}")
        kinds = copies_story.drawn_kinds(seed) if copies_story.ANY in kinds else kinds
        return cls(
            seed,
            nodes=chance.choice((3, 3, 5)),
            kinds=kinds,
            faults=1,
            gap_s=GAP_S,
            pause_s=copies_story.PAUSE_S,
            bounds=Bounds(retain_entries=5, flush_entries=10, algorithm=algorithm, scan_interval_s=scans.INTERVAL_S),
            edge=CALLED in kinds,
        )

    @classmethod
    def _of_space(cls, seed: int, algorithm: str) -> Scenario:
        return cls(
            seed,
            nodes=random.Random(f"scenario {seed}").choice((3, 3, 5)),
            kinds=(space_story.KIND,),
            faults=space_story.ROUNDS,
            gap_s=0.0,
            pause_s=0.0,
            bounds=Bounds(algorithm=algorithm, volume=space_story.drawn_volume(seed)),
            edge=False,
        )

    @property
    def witnesses(self) -> bool:
        """Whether it is a history of `kvorum_sim.witnesses`."""
        return any(kind in witness_story.KINDS for kind in self.kinds)

    @property
    def composition(self) -> str:
        """The kinds of fault, for reports."""
        if self.cache:
            return ("witnesses: " if self.witnesses else "cache: ") + " + ".join(self.kinds)
        clients = "programs: " if self.programs else "edge: " if self.edge else ""
        return clients + " + ".join((self.birth, *self.kinds) if self.birth else self.kinds)


_DRAWN: Final = sorted(
    nemesis.KINDS.keys()
    - {"store full", "slow nodes", *damage.KINDS, *rebuilds.KINDS, *scans.KINDS, *slow_voters.KINDS}
)
_COSTING_A_VOTE: Final = frozenset({"churn", "lost disk", "restored disk"})


def _met_by_the_store(seed: int, kinds: list[str]) -> tuple[str, ...]:
    """If the disk is full, this affects the log in half of the cases and the store in the others."""
    if random.Random(f"full {seed}").random() < 0.5:
        kinds = ["store full" if kind == "disk full" else kind for kind in kinds]
    return tuple(sorted(kinds))


def _with_slow_nodes(seed: int, kinds: tuple[str, ...]) -> tuple[str, ...]:
    """Add slow nodes to one history in six."""
    return tuple(sorted((*kinds, "slow nodes"))) if random.Random(f"slow {seed}").random() < 1 / 6 else kinds


def _with_damage(seed: int, kinds: tuple[str, ...]) -> tuple[str, ...]:
    """By the seed's number, add read errors, wrong checksums, or both."""
    if seed < DAMAGE_FROM or seed % DAMAGE_EVERY != 4:
        return kinds
    if not _COSTING_A_VOTE.isdisjoint(kinds):
        # Only one fault at a time may cost a vote, so a wrong checksum would keep these from taking effect.
        return tuple(sorted((*kinds, damage.READ_ERRORS)))
    mixes = ([damage.READ_ERRORS], [damage.READ_ERRORS], [damage.WRONG_CHECKSUM], list(damage.KINDS))
    return tuple(sorted((*kinds, *random.Random(f"damage {seed}").choice(mixes))))


def _with_rebuilds(seed: int, kinds: tuple[str, ...]) -> tuple[str, ...]:
    """By the seed's number, add one kind of rebuild, and to a third of those histories read errors."""
    if seed < DAMAGE_FROM or seed % REBUILD_PERIOD not in REBUILD_REMAINDERS:
        return kinds
    chance = random.Random(f"rebuilds {seed}")
    added = [chance.choice(list(rebuilds.KINDS)) if _COSTING_A_VOTE.isdisjoint(kinds) else rebuilds.OF_SOUND_NODE]
    if chance.random() < 1 / 3:
        added.append(damage.READ_ERRORS)
    return tuple(sorted((*kinds, *added)))


def _with_slow_voter(seed: int, kinds: tuple[str, ...]) -> tuple[str, ...]:
    """By the seed's number. Faults that cost a vote would keep the slow voter from taking effect."""
    added = SLOW_VOTERS.get(seed % REBUILD_PERIOD)
    if added is None or seed < DAMAGE_FROM or not _COSTING_A_VOTE.isdisjoint(kinds):
        return kinds
    return tuple(sorted((*kinds, added)))


def _earlier(seed: int) -> frozenset[int]:
    """Nodes that start with the earlier release: some or all of them, in half of the histories."""
    chance = random.Random(f"releases {seed}")
    return frozenset(chance.sample(range(3), chance.choice((0, 0, 0, 1, 2, 3))))


def _has_edge(seed: int, kinds: tuple[str, ...] | None) -> bool:
    """The default for ``edge``: by the seed's number, or for chosen kinds only if they need it."""
    if _has_programs(seed, kinds) or _has_sick_nodes(seed, kinds) or _has_cache(seed, kinds):
        return True
    return not seed % EDGE_EVERY if kinds is None else any(kind in nemesis.CLIENT_KINDS for kind in kinds)


def _has_programs(seed: int, kinds: tuple[str, ...] | None) -> bool:
    """By the seed's number, or for chosen kinds if one of them is a fault of programs."""
    return seed % PROGRAMS_EVERY == 2 if kinds is None else any(kind in story.KINDS for kind in kinds)


def _has_cache(seed: int, kinds: tuple[str, ...] | None) -> bool:
    """By the seed's number, or for chosen kinds if one of them is a fault of the memory cache or of witnesses."""
    own = (*cache_story.KINDS, *witness_story.KINDS)
    return seed % CACHE_EVERY == 4 if kinds is None else any(kind in own for kind in kinds)


def _has_copies(kinds: tuple[str, ...]) -> bool:
    """No seed has such a history by itself."""
    return any(kind in copies_story.KINDS for kind in kinds)


def _faults_of_programs(seed: int) -> tuple[str, ...]:
    """One kind of outage, one other kind, and in half of the histories each: revoked leases, a wrong clock, tasks."""
    chance = random.Random(f"programs {seed}")
    kinds = {chance.choice(story.OUTAGES), chance.choice(("downtime", *story.BORROWED))}
    return tuple(sorted(kinds | {kind for kind in story.MEANWHILE if chance.random() < 0.5}))


def is_seed_of_sick_nodes(seed: int) -> bool:
    """Whether the seed's own history has sick nodes."""
    return seed % SICK_EVERY == 10


def _has_sick_nodes(seed: int, kinds: tuple[str, ...] | None) -> bool:
    """By the seed's number, or for chosen kinds if one of them is an episode of sick nodes."""
    return is_seed_of_sick_nodes(seed) if kinds is None else any(kind in sick_nodes.KINDS for kind in kinds)


def _episodes(seed: int, *, short: bool) -> tuple[str, ...]:
    """One episode in which a minority is sick, and one of any other kind."""
    chance = random.Random(f"episodes {seed}")
    kinds = chance.choice(sick_nodes.KINDS[:3]), chance.choice(sick_nodes.KINDS[3:])
    return (chance.choice(kinds),) if short else kinds


def _birth(seed: int, kinds: tuple[str, ...] | None) -> str:
    """The kind of birth: by the seed's number, or for chosen kinds only if one of them is a birth."""
    if kinds is None:
        return births.KINDS[seed // BIRTH_EVERY % len(births.KINDS)] if seed % BIRTH_EVERY == 1 else ""
    return next((kind for kind in kinds if kind in births.KINDS), "")


def _faults_with_edge(seed: int, kinds: tuple[str, ...], *, short: bool) -> tuple[str, ...]:
    """What becomes of a seed's own kinds if its clients use kvorum_client."""
    if _has_programs(seed, None):
        return _faults_of_programs(seed)
    return _episodes(seed, short=short) if _has_sick_nodes(seed, None) else _with_client_faults(seed, kinds)


def _with_client_faults(seed: int, kinds: tuple[str, ...]) -> tuple[str, ...]:
    """Usually add faults of the clients' connections, and sometimes use only these."""
    chance = random.Random(f"clients {seed}")
    theirs = chance.sample(sorted(nemesis.CLIENT_KINDS.keys() - {"abandoned writes"}), chance.choice((0, 1, 1, 2)))
    ours = () if theirs and chance.random() < 0.1 else kinds
    if chance.random() < 0.5:
        theirs.append("abandoned writes")
    return tuple(sorted((*ours, *theirs)))


@dataclass(slots=True)
class Verdict:
    """The result of one history, in plain values, so that it can be sent between processes and reported."""

    seed: int
    composition: str
    nodes: int
    verdict: str = "counted"
    """``counted``, ``inconclusive`` or ``failed``."""
    reason: str = ""
    trace: str = ""
    steps: int = 0
    checks: int = 0
    """How many events were checked."""
    virtual_s: float = 0.0
    real_s: float = 0.0
    outcomes: dict[str, int] = field(default_factory=dict)
    faults: dict[str, int] = field(default_factory=dict)
    probes: dict[str, int] = field(default_factory=dict)
    edge: bool = False
    """Whether its clients were kvorum_client's."""
    replay: str = ""

    def as_dict(self) -> dict[str, Any]:
        """For JSON."""
        return asdict(self)


def replay_command(
    seed: int,
    kinds: tuple[str, ...] | None = None,
    *,
    edge: bool | None = None,
    algorithm: str = DEFAULT,
    short: bool = False,
) -> str:
    """The command that plays a history again and prints everything."""
    chosen = "".join(f" --kind '{kind}'" for kind in kinds or ())
    if edge is not None and edge != _has_edge(seed, kinds):
        chosen += " --edge" if edge else " --no-edge"
    if algorithm != DEFAULT:
        chosen += f" --algorithm {algorithm}"
    if short:
        chosen += " --short"
    return f"PYTHONPATH=service .venv/bin/python -m kvorum_sim {seed}{chosen}"


def play_out(
    seed: int,
    kinds: tuple[str, ...] | None = None,
    make_world: Callable[..., World] = World,
    *,
    edge: bool | None = None,
    algorithm: str = DEFAULT,
    short: bool = False,
) -> tuple[World, str]:
    """
    Play a seed and check the result.

    Returns:
        The world, and why the history is inconclusive; an empty string if it isn't.

    Raises:
        AssertionError: Something is wrong; a note says how to replay it.
    """
    scenario = Scenario.drawn(seed, kinds, edge=edge, algorithm=algorithm, short=short)
    pods = scenario.birth == births.OF_PODS
    begun = births.begun_elsewhere(seed) if scenario.birth == births.FROM_SNAPSHOT else []
    world = make_world(seed, nodes=scenario.nodes, bounds=scenario.bounds, pods=pods, edge=scenario.edge)
    replay = replay_command(seed, kinds, edge=edge, algorithm=algorithm, short=short)
    try:
        return world, world.run(_course(world, scenario, begun))
    except Exception as error:
        error.add_note(f"at {world.now() - world.loop.start:.6f} s; replay with: {replay}")
        raise


def _course(world: World, scenario: Scenario, begun: list[Index]) -> Coroutine[object, object, str]:
    if scenario.bounds.volume is not None:
        return space_story.play(world)
    if _has_copies(scenario.kinds):
        return copies_story.Story(world, scenario.kinds).play()
    if scenario.witnesses:
        return witness_story.Story(world, scenario.kinds, scenario.faults).play()
    if scenario.cache:
        return cache_story.Story(world, scenario.kinds, scenario.faults).play()
    if scenario.programs:
        return story.Story(world, scenario.kinds, scenario.faults).play()
    if _has_sick_nodes(scenario.seed, scenario.kinds):
        return sick_nodes.Story(world, scenario.kinds).play()
    return _story(world, scenario, begun)


def examine(
    seed: int,
    kinds: tuple[str, ...] | None = None,
    *,
    edge: bool | None = None,
    algorithm: str = DEFAULT,
    short: bool = False,
) -> Verdict:
    """Play a seed; returns a verdict, whatever happens."""
    scenario = Scenario.drawn(seed, kinds, edge=edge, algorithm=algorithm, short=short)
    replay = replay_command(seed, kinds, edge=edge, algorithm=algorithm, short=short)
    verdict = Verdict(seed, scenario.composition, scenario.nodes, edge=scenario.edge, replay=replay)
    started = time.perf_counter()
    worlds: list[World] = []

    def make(*args: Any, **named: Any) -> World:
        worlds.append(World(*args, **named))
        return worlds[-1]

    try:
        _, verdict.reason = play_out(seed, kinds, make, edge=edge, algorithm=algorithm, short=short)
        if verdict.reason:
            verdict.verdict = "inconclusive"
    except Exception as error:  # noqa: BLE001 - whatever it is, it is the verdict
        verdict.verdict = "failed"
        verdict.reason = "".join(traceback.format_exception_only(error)) + _where(error)
    if worlds:
        world = worlds[0]
        verdict.trace = world.loop.trace_hash()
        verdict.steps = world.loop.steps
        verdict.checks = world.inspector.checks
        verdict.virtual_s = world.now() - world.loop.start
        verdict.outcomes, verdict.faults = dict(world.outcomes), dict(world.faults)
        verdict.probes = dict(world.probes)
    verdict.real_s = time.perf_counter() - started
    return verdict


def _where(error: BaseException) -> str:
    frames = traceback.extract_tb(error.__traceback__)[-3:]
    return "".join(f"  {frame.filename.rpartition('/')[2]}:{frame.lineno} {frame.name}\n" for frame in frames)


async def _story(world: World, scenario: Scenario, begun: list[Index]) -> str:
    if scenario.birth:
        await births.form_cluster(world, begun)
    else:
        world.start_all()
    await world.until(lambda: world.leader() is not None, within_s=3, what="the first leader")
    workload = (Applications if scenario.edge else Workload)(world, scenario.pause_s)
    if not await workload.open_accounts():
        world.violated("a fresh cluster does not take its first write")
    elections = world.elections
    strikes = [
        asyncio.ensure_future(nemesis.play(world, kind, scenario.faults, scenario.gap_s)) for kind in scenario.kinds
    ]
    clients = [asyncio.ensure_future(workload.client(number)) for number in range(CLIENTS)]
    watching = asyncio.ensure_future(workload.watch())
    holders = None if scenario.edge else Holders(world)
    if holders is not None:
        clients += [asyncio.ensure_future(holders.client(number)) for number in range(HOLDERS)]
    everything = asyncio.gather(*strikes)
    end = world.now() + STORY_S_MAX
    while not everything.done() or (_decided(world) < DECIDED_MIN and world.now() < end):
        for task in (*clients, *strikes, watching):
            if task.done() and not task.cancelled() and (error := task.exception()) is not None:
                raise error
        await asyncio.sleep(0.05)
    took_effect = await everything
    if world.elections > elections and not scenario.birth and nemesis.HARMLESS.issuperset(scenario.kinds):
        world.violated(f"a healthy leader was deposed by: {scenario.composition}")
    workload.stopping = True
    if holders is not None:
        holders.stopping = True
    await heal(world)
    await upgrade(world)
    await asyncio.gather(*clients)
    await damage.judge_recovery(world)
    await settle_members(world)
    await world.until(world.converged, within_s=SETTLED_S, what="all nodes to agree")
    await world.until(lambda: is_upgraded(world), within_s=SETTLED_S, what="the cluster version to rise")
    if holders is not None:
        await holders.finish()
    await _final_reads(world, workload)
    await watching
    _judge(world, workload, holders)
    if not all(took_effect):
        failed = [kind for kind, whole in zip(scenario.kinds, took_effect, strict=True) if not whole]
        return f"not all planned faults took effect: {', '.join(failed)}"
    if _decided(world) < DECIDED_MIN:
        return f"only {_decided(world)} client operations were decided"
    return ""


def _decided(world: World) -> int:
    """Operations that a node has answered with a known outcome."""
    return world.outcomes[Outcome.OK] + world.outcomes[Outcome.FAILED]


async def _final_reads(world: World, workload: Workload) -> None:
    """Check that every node serves clients after the last fault."""
    for node_id in world.node_ids:
        for number in range(SHARED_KEYS):
            for _ in range(FINAL_TRIES):
                if (await world.get(100 + node_id, node_id, b"shared-%d" % number)).outcome == Outcome.OK:
                    break
            else:
                world.violated(f"node {node_id} does not serve reads in a healthy cluster: {dict(world.refusals)}")
    for _ in range(FINAL_TRIES):
        if (await world.set(99, world.chance.choice(world.node_ids), b"last", b"write")).outcome == Outcome.OK:
            break
    else:
        world.violated(f"a healthy cluster takes no write: {dict(world.refusals)}")
    await workload.finish()
    await world.until(world.idle, within_s=SETTLED_S, what="an answer to every read and write")
    await world.until(world.converged, within_s=SETTLED_S, what="all nodes to agree on the last write")


def _judge(world: World, workload: Workload, holders: Holders | None) -> None:
    world.check_equal_states()
    world.inspector.recheck(world.alive)
    reference = Reference(world.records)
    workload.judge_clients(reference)
    wrong = judge(reference, workload.commits, workload.reads)
    if wrong is not None:
        world.violated(wrong)
    for process in world.alive:
        for key, value in reference.final().items():
            if process.executor.get(b"", key) != value:
                world.violated(f"{process!r} shows {process.executor.get(b'', key)!r} for {key!r}, the log {value!r}")
        counted = counter(process)
        if counted != reference.stamped:
            world.violated(f"{process!r} counts {counted}, but {reference.stamped} requests took effect in the log")
        workload.judge_end(process)
    workload.judge_retries(reference.retries)
    if holders is not None:
        holders.judge(reference)
    _judge_own_keys(world)
    verdict = check(world.history)
    if not verdict:
        raise Violation(verdict.explanation)


def _judge_own_keys(world: World) -> None:
    """Check the keys that only one write sets, and count what became of unknown outcomes."""
    own = [o for o in world.history if o.key[:4] == b"own-"]  # type: ignore[index]
    for operation in own:
        if operation.outcome == Outcome.OK:
            for process in world.alive:
                if process.executor.get(b"", operation.key) != operation.argument:  # type: ignore[arg-type]
                    world.violated(f"{process!r} lost an acknowledged write: {operation}")
        elif operation.outcome == Outcome.UNKNOWN:
            there = world.alive[0].executor.get(b"", operation.key) is not None  # type: ignore[arg-type]
            world.probes[Probe.UNKNOWN_APPLIED if there else Probe.UNKNOWN_LOST] += 1


def totals(verdicts: list[Verdict]) -> dict[str, Any]:
    """Sums over many histories, for the summary and the report."""
    sums: dict[str, Counter[str]] = {name: Counter() for name in ("outcomes", "faults", "probes")}
    for verdict in verdicts:
        for name, counts in sums.items():
            counts.update(getattr(verdict, name))
    return {
        "histories": Counter(verdict.verdict for verdict in verdicts),
        "edge_histories": sum(verdict.edge and verdict.verdict == "counted" for verdict in verdicts),
        "compositions": Counter(verdict.composition for verdict in verdicts),
        "checks": sum(verdict.checks for verdict in verdicts),
        "virtual_s": round(sum(verdict.virtual_s for verdict in verdicts), 1),
        "real_s": round(sum(verdict.real_s for verdict in verdicts), 1),
        **sums,
    }
