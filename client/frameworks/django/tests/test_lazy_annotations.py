"""Python 3.14, on which these tests run, evaluates annotations only when somebody asks for them."""

import functools

import pytest

import kvorum
from kvorum_client.queues.aio import must_take_two

evaluated = []


def total(tr, prices: evaluated.append("prices"), *, factor: evaluated.missing = 2):
    return sum(prices) * factor


class Till:
    def total(self, tr, prices: evaluated.append("method")):
        return total(tr, prices)


@pytest.mark.parametrize(
    "function",
    [total, functools.partial(total, factor=2), kvorum.transactional(total), Till().total],
    ids=["plain", "partial", "decorated", "method"],
)
def test_annotations_of_tasks_and_handlers_are_never_evaluated(kvorum_tasks, function):
    """They may name what only a type checker imports."""
    app = kvorum.Tasks("kvorum://nowhere.invalid")
    job = app.task(function).enqueue([1, 2])
    must_take_two(function)
    kvorum_tasks.run(app)
    assert (job.result(0), evaluated) == (6, [])
