"""How many failures of machines or zones a cluster survives, in figures for ``/status`` and in words for people."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Final

from kvorum.status.page import Spread
from kvorum.status.survey import WARNING, Problem

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from kvorum.core.ids import NodeId
    from kvorum.status.page import Page, Placement
    from kvorum.status.survey import Survey

MACHINE: Final = "machine"
ZONE: Final = "zone"
DOMAINS: Final = (MACHINE, ZONE)
"""The kinds of failure domain. One machine or one zone is called a place."""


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


def find_placement(pages: Iterable[Page]) -> Placement:
    """The view of the node that hears most voters. Only nodes on Kubernetes have one."""

    def heard(placement: Placement) -> int:
        return sum(len(voters) for spread in placement.values() for voters in spread["voters"].values())

    return max((page.get("kubernetes", {}).get("placement", {}) for page in pages), key=heard, default={})


def describe_placement(placement: Placement) -> Iterator[str]:
    """The lines of ``kvorum status`` and ``kvorum check``."""
    for domain, spread in placement.items():
        names = list(spread["voters"])
        if len(names) == 1:
            yield f"fault tolerance: all running voters share the {domain} {names[0]}, so the cluster stops with it"
        else:
            in_use = sum(map(bool, spread["voters"].values()))
            yield f"fault tolerance: {spread['survives']} of {in_use} {domain}s may fail"


def problems(survey: Survey) -> Iterator[Problem]:
    """A cluster in one zone is usual. One on a single machine has several voters in vain."""
    for domain, spread in find_placement(survey.pages).items():
        is_on_one_machine = domain == MACHINE and len(spread["voters"]) == 1
        for name, (*others, last) in ((name, voters) for name, voters in spread["voters"].items() if voters[1:]):
            if is_on_one_machine or name in spread["critical"]:
                who = "all voters" if is_on_one_machine else f"nodes {', '.join(map(str, others))} and {last}"
                text = f"{who} share the {domain} {name}. If that {domain} fails, the cluster loses its quorum"
                way_out = f"give each voter a {domain} of its own (docs/operations/machines.md)"
                reason = f"VotersShare{domain.title()}"
                yield Problem(WARNING, f"Kvorum{reason}", text, way_out, event=reason)
