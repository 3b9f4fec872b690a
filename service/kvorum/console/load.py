"""
Who loads the cluster, for the console and for ``kvorum top``.

`ask` fetches from each node what it has measured since the previous `ask` of the same look. `Sums` adds that up.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.console import tree, usage
from kvorum.console._sessions import masked
from kvorum_client import KvorumError, PermissionDeniedError
from kvorum_client._api.inspection import Inspector
from kvorum_client._api.notation import show_key
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from kvorum_client import KvorumClient, NodeStatus

    Answer = NodeStatus | KvorumError
    Pairs = list[tuple["Client", str, float]]
    """A client, one of its keys, and its conflicts there; the most time first."""

TIMEOUT_S: Final = 3.0
"""For each answer of a node. The time of three answers and a pause must fit into the node's ``LOOK_S``."""
PAUSE_S: Final = 2.0
"""Between two requests of a look."""

KEYS_OF_CLIENT: Final = 3

_RATES: Final = ("calls", "writes", "bytes_in", "bytes_out", "conflicts")
_NO_COOKIE: Final = b"(hidden)\0"
_LATE_NODE: Final = "it has begun to measure later than the other nodes"


class Report(NamedTuple):
    """What one node has measured, or why it has not."""

    endpoint: str
    node_id: int | None
    load: dict[str, Any] | KvorumError


class Client(NamedTuple):
    """The names of a client, as text that is safe to print."""

    user: str
    program: str
    host: str
    address: str


async def ask(
    connect: Callable[[str], KvorumClient], given: Sequence[str], look_id: int, prefix: bytes, *, is_last: bool = False
) -> list[Report]:
    """
    One report for each member. The ``given`` endpoints name the members; ``connect`` makes a client of one node.

    Raises:
        KvorumError: No node has measured.
    """
    clients: dict[str, KvorumClient] = {}

    async def greet(endpoint: str) -> Answer:
        clients[endpoint] = connect(endpoint)
        try:
            return await clients[endpoint].caller.greet_node(endpoint, TIMEOUT_S)
        except KvorumError as problem:
            return problem

    async def fetch(endpoint: str, node_id: int | None, status: Answer) -> Report:
        if isinstance(status, KvorumError):
            return Report(endpoint, node_id, status)
        try:
            load = await Inspector(clients[endpoint]).load(look_id, prefix, TIMEOUT_S, is_last=is_last)
        except KvorumError as problem:
            return Report(endpoint, node_id, problem)
        return Report(endpoint, node_id, load)

    try:
        reports = await asyncio.gather(*(fetch(*each) for each in await _members(greet, given)))
    finally:
        await asyncio.gather(*(client.close() for client in clients.values()))
    problems = [report.load for report in reports if isinstance(report.load, KvorumError)]
    if len(problems) == len(reports):
        raise max(problems, key=lambda problem: isinstance(problem, PermissionDeniedError))
    return reports


async def _members(greet: Callable[[str], Any], given: Sequence[str]) -> list[tuple[str, int | None, Answer]]:
    """Each member once: at a given endpoint if one leads to it, else at its own."""
    given = list(dict.fromkeys(given))
    answers = dict(zip(given, await asyncio.gather(*map(greet, given)), strict=True))
    statuses = [each for each in answers.values() if not isinstance(each, KvorumError)]
    if not statuses:
        return [(endpoint, None, problem) for endpoint, problem in answers.items()]
    best = _best_informed(statuses)
    places = {member.node_id: member.kv_endpoint for member in best.members}
    places |= {status.node_id: status.endpoint for status in statuses}
    others = sorted({*places.values()} - answers.keys())
    answers |= zip(others, await asyncio.gather(*map(greet, others)), strict=True)
    return [(endpoint, node, _checked(answers[endpoint], node, best)) for node, endpoint in sorted(places.items())]


def _best_informed(statuses: list[NodeStatus]) -> NodeStatus:
    if len({status.cluster_id for status in statuses if status.cluster_id}) > 1:
        text = "these endpoints belong to different clusters; give those of one"
        raise KvorumError(text)
    return max(statuses, key=lambda status: (status.term, status.applied_index))


def _checked(answer: Answer, node_id: int, best: NodeStatus) -> Answer:
    """Behind a tunnel, the address of a member may lead somewhere else."""
    if isinstance(answer, KvorumError) or (answer.node_id, answer.cluster_id) == (node_id, best.cluster_id):
        return answer
    return KvorumError("the node at its address is another one, or has not joined the cluster")


class Sums:
    """
    The reports of one or more calls of `ask`, added up. Keys are shown as a program at ``home`` writes them.

    All nodes count for the same time, so a client that moves to another node counts once.
    """

    def __init__(self, home: bytes = b"") -> None:
        self._home = home
        self._seconds = 0.0
        self._has_more_clients = False
        self._nodes: dict[int | None, dict[str, Any]] = {}
        """Each with its first problem."""
        self._rows: dict[tuple[Client | None, str | None], Counter[str]] = defaultdict(Counter)
        """By client and key. None stands for all clients, or all keys."""

    def add(self, reports: list[Report]) -> None:
        """Add the reports of one `ask`. A node that has missed the previous one reports a longer time than the rest."""
        loads = [report.load for report in reports if not isinstance(report.load, KvorumError)]
        seconds = min((load["seconds"] for load in loads if load["seconds"]), default=0.0)
        self._seconds += seconds
        for row in self._rows.values():
            row["connections"] = 0
        for load in loads:
            self._add_load(load, load["seconds"] and seconds / load["seconds"])
        for endpoint, node, answer in reports:
            problem = self._nodes.get(node, {}).get("problem") or _problem(answer, seconds)
            self._nodes[node] = {"id": node, "endpoint": endpoint, "problem": problem}

    def _add_load(self, load: dict[str, Any], share: float) -> None:
        self._has_more_clients |= load["has_more_clients"]
        self._rows[None, None].update({"applying_s": load["applying_s"] * share})
        for client, subject, figures in _rows_of(load):
            row = dict(zip(load["columns"], figures, strict=True))
            self._rows[client, subject and label(subject, self._home)].update(_scaled(row, share))

    def _rates(self) -> dict[tuple[Client | None, str | None], Counter[str]]:
        """For each second, over all nodes. Every node applies every write, so writers share that time by their work."""
        rates: dict[tuple[Client | None, str | None], Counter[str]] = defaultdict(Counter)
        for names, row in self._rows.items():
            rates[names].update(_scaled(row, 1 / (self._seconds or 1.0)))
        total = rates[None, None]
        work_s = total["work"] and total["applying_s"] / total["work"]
        for row in rates.values():
            row.update({"seconds": row["work"] * work_s})
        return rates

    def shown(self) -> dict[str, Any]:
        """For JSON. Rows are ordered by their share of the time, and conflicts by their number."""
        rates = self._rates()
        total_s = rates[None, None]["seconds"] or 1.0
        clients, keys = dict[Client, dict[str, Any]](), dict[str, dict[str, Any]]()
        pairs: Pairs = []
        for (client, key), row in sorted(rates.items(), key=lambda item: (-item[1]["seconds"], -item[1]["conflicts"])):
            if client and key:
                pairs.append((client, key, row["conflicts"]))
            elif client:
                clients[client] = client._asdict() | _figures(row, total_s) | {"connections": row["connections"]}
            elif key:
                keys[key] = {"key": key} | _figures(row, total_s)
        return {
            "seconds": round(self._seconds, 3),
            "nodes": [*self._nodes.values()],
            "has_more_clients": self._has_more_clients,
            "clients": _with_keys(clients, pairs),
            "keys": _with_client(keys.values(), pairs),
            "conflicts": _conflicts(keys.values(), pairs),
        }


def _problem(load: dict[str, Any] | KvorumError, seconds: float) -> str | None:
    """Why a node has not measured in the ``seconds`` in which the others have."""
    if isinstance(load, KvorumError):
        return _text(str(load))
    return _LATE_NODE if seconds and not load["seconds"] else None


def _scaled(row: Mapping[str, float], factor: float) -> dict[str, float]:
    return {name: figure * (1 if name == "connections" else factor) for name, figure in row.items()}


def _with_keys(clients: dict[Client, dict[str, Any]], pairs: Pairs) -> list[dict[str, Any]]:
    """Each row with the first keys of its client's pairs."""
    keys_of = defaultdict[Client, list[str]](list)
    for client, key, _ in pairs:
        keys_of[client].append(key)
    return [row | {"keys": keys_of[client][:KEYS_OF_CLIENT]} for client, row in clients.items()]


def _with_client(keys: Iterable[dict[str, Any]], pairs: Pairs) -> list[dict[str, Any]]:
    """Each row with the client of its key's first pair."""
    client_of = {key: client._asdict() for client, key, _ in reversed(pairs)}
    return [row | {"client": client_of.get(row["key"])} for row in keys]


def _conflicts(keys: Iterable[dict[str, Any]], pairs: Pairs) -> list[dict[str, Any]]:
    """The keys with conflicts, each with the client that loses most often."""
    lost = sorted((row for row in keys if row["conflicts_per_s"]), key=lambda row: -row["conflicts_per_s"])
    return _with_client(lost, sorted(pairs, key=lambda pair: -pair[2]))


def _rows_of(load: dict[str, Any]) -> Iterable[tuple[Client | None, Any, list[float]]]:
    yield None, None, load["total"]
    yield from ((_client(*client), None, figures) for client, figures in load["clients"])
    yield from ((None, subject, figures) for subject, figures in load["keys"])
    yield from ((_client(*client), subject, figures) for client, subject, figures in load["pairs"])


def _figures(row: Counter[str], total_s: float) -> dict[str, float]:
    rates = {f"{name}_per_s": round(row[name], 2) for name in _RATES}
    return rates | {"time_share": round(row["seconds"] / total_s, 4)}


def _text(text: str) -> str:
    return tree.text_of(text.encode(errors="replace"))


def _client(user: str, program: str, host: str, address: str) -> Client:
    names = (tree.text_of(bytes.fromhex(each)) for each in (program, host))
    return Client(_text(user), next(names), next(names), _text(address))


def label(subject: Sequence[Any], home: bytes) -> str:
    """A node's subject as printable text: ``cart``, ``('user', 42)``, ``('user', ...)`` or ``user/* (raw)``."""
    kind, key, family, entry = subject[0], *(each and bytes.fromhex(each) for each in subject[1:])
    if kind == "cache":
        cache = f"cache {usage.path_of(key)}" if key else "cache"
        return f"{tree.text_of(masked(entry, b'(hidden)'))} ({cache})" if entry else f"* ({cache})"
    text = _key_or_prefix(masked(key or b"", _NO_COOKIE), home, is_prefix=kind == "prefix")
    return f"{text} (family {tree.text_of(family)})" if family else text


def _key_or_prefix(key: bytes, home: bytes, *, is_prefix: bool) -> str:
    is_text = not home and key.isascii() and key.decode().isprintable()  # it can happen to be a tuple too
    below = key[len(home) :]
    if not below:
        return "(all keys)" if is_prefix else "()"
    raw = f"{tree.text_of(below)}{'*' * is_prefix}{usage.RAW}"
    if is_text:
        return raw
    if is_prefix:
        return f"({', '.join(names)})" if (names := _beginning(below)) else raw
    return show_key(Subspace().unpack(below)) if tree.elements_of(below) else raw


def _beginning(prefix: bytes) -> list[str]:
    """A prefix may end within an element. A string then shows how it begins, and any other element is left out."""
    for end in range(len(prefix), 0, -1):
        if whole := tree.elements_of(prefix[:end]):
            return [*map(repr, whole), "..."]
        *first, last = tree.elements_of(prefix[:end] + b"\0") or [None]
        if last and isinstance(last, str):
            return [*map(repr, first), f"{last!r}*"]
    return []
