"""How many failures of machines or zones a cluster survives, in figures for ``/status`` and in words for people."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Final, TypeAlias, TypedDict

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from kvorum.core.ids import NodeId

MACHINE: Final = "machine"
ZONE: Final = "zone"
DOMAINS: Final = (MACHINE, ZONE)
"""The kinds of failure domain. One machine or one zone is called a place."""


class Spread(TypedDict):
    """How the voters are spread over the places of one kind."""

    voters: dict[str, list[NodeId]]
    """The voters that are up, by place. A place whose voters are all down has an empty list."""
    survives: int
    """How many more places may fail, whichever they are."""
    critical: list[str]
    """Places with several voters whose failure would cost the quorum. Empty for a cluster in one place."""


Placement: TypeAlias = dict[str, Spread]
"""By kind of failure domain. A kind that can't be judged is missing."""


def find_spread(places: Mapping[NodeId, str | None], up: Collection[NodeId], quorum: int) -> Spread | None:
    """Judge the places of all voters. None without a quorum, or if the place of a voter that is up is unknown."""
    spare = len(up) - quorum
    if spare < 0 or not all(map(places.get, up)):
        return None
    names = sorted(filter(None, set(places.values())))
    voters = {name: sorted(voter for voter in up if places[voter] == name) for name in names}
    worst_losses = accumulate(sorted(map(len, voters.values()), reverse=True))
    critical = [name for name in names if len(voters[name]) > max(1, spare)] if len(names) > 1 else []
    return Spread(voters=voters, survives=sum(lost <= spare for lost in worst_losses), critical=critical)


def best_informed(placements: Iterable[Placement]) -> Placement:
    """Of several nodes' views, the one that hears most voters."""

    def heard(placement: Placement) -> int:
        return sum(len(voters) for spread in placement.values() for voters in spread["voters"].values())

    return max(placements, key=heard, default={})


def describe_risks(placement: Placement) -> Iterator[tuple[str, str]]:
    """For each critical place, the reason of its Event and a sentence. The alert's name is Kvorum plus the reason."""
    for domain, spread in placement.items():
        for name in spread["critical"]:
            *others, last = map(str, spread["voters"][name])
            nodes = f"Nodes {', '.join(others)} and {last}"
            text = f"{nodes} share the {domain} {name}. If that {domain} fails, the cluster loses its quorum."
            yield f"VotersShare{domain.title()}", text


def describe_placement(placement: Placement) -> Iterator[str]:
    """The lines of ``kvorum status`` and ``kvorum check``."""
    for domain, spread in placement.items():
        names = list(spread["voters"])
        if len(names) == 1:
            yield f"fault tolerance: all running voters share the {domain} {names[0]}, so the cluster stops with it"
        else:
            in_use = sum(map(bool, spread["voters"].values()))
            yield f"fault tolerance: {spread['survives']} of {in_use} {domain}s may fail"
    for _, text in describe_risks(placement):
        yield f"warning: {text} See docs/operations/machines.md"
