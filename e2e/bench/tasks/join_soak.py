"""The followers and the expiring jobs of `bench.tasks.soak`."""

from types import ModuleType
from typing import Final

import kvorum
from bench.verdicts import Verdict, at_least, at_most

GROUP: Final = 50
"""So many jobs have one follower."""


def enqueue(tr: kvorum.Transaction, tasks: ModuleType, first: int, ids: list[str]) -> None:
    """Give a batch its followers, a job that expires before it is due, and one that may begin in time."""
    for start in range(0, len(ids), GROUP):
        name, after = first + start, ids[start : start + GROUP]
        follower = tasks.joined.using(tr=tr, after=after).enqueue(name)
        late = tasks.hurried.using(tr=tr, delay=2, expires=1).enqueue(f"late {name}")
        close = tasks.hurried.using(tr=tr, expires=5).enqueue(f"close {name}")
        tr.set(("joins", name), [len(after), follower.id, late.id, close.id])


def judge(db: kvorum.Database, tasks: ModuleType) -> tuple[list[Verdict], int]:
    """The verdicts, and how many of these jobs are done."""
    ran = {name: count for (_, name), count in db.items("ran")}
    joins = wrong = expired = begun = done = 0
    for (_, name), (count, *ids) in db.items("joins"):
        follower, late, close = (tasks.app.job(each).info() for each in ids)
        joins += 1
        wrong += (follower.result, ran.get(name)) != (sum(n**2 for n in range(name, name + count)), 1)
        expired += (late.state == "cancelled") + (close.state == "cancelled")
        begun += late.attempts > 0 or ran.get(f"close {name}", 0) != (close.state == "done")
        done += sum(job.state == "done" for job in (follower, late, close))
    return [
        at_most(f"of {joins} joins, those not run exactly once with all results", wrong, 0),
        at_most("jobs that began or wrote although they had expired", begun, 0),
        at_least("jobs that expired", expired, joins),
    ], done
