"""`unittest.mock` gives an awaitable mock for each call that returns a coroutine, and for no other."""

import inspect
from unittest import mock

import pytest

import kvorum
import kvorum_client
from kvorum_client import tasks
from kvorum_client.database.transactions.aio import AsyncReadTransaction

EXPORTED = [getattr(package, name) for package in (kvorum, kvorum_client, tasks) for name in package.__all__]
CLASSES = [*dict.fromkeys(filter(inspect.isclass, [*EXPORTED, AsyncReadTransaction]))]


def returns_coroutine(method):
    """By its source, whatever has decorated it."""
    written = inspect.unwrap(method)
    returned = str(written.__annotations__.get("return"))
    return inspect.iscoroutinefunction(written) or returned.startswith(("Coroutine", "Awaitable"))


def test_mock_of_a_public_method_is_awaitable_if_the_method_is():
    """A plain ``def`` that returns a coroutine needs the mark `awaited`."""
    wrong = []
    for kind in CLASSES:
        for name, method in inspect.getmembers(kind, inspect.isfunction):
            if not name.startswith("_"):
                with mock.patch.object(kind, name) as replaced:
                    if isinstance(replaced, mock.AsyncMock) != returns_coroutine(method):
                        wrong.append(f"{kind.__name__}.{name}")
    assert wrong == []


@pytest.mark.parametrize("autospec", [None, True])
async def test_patched_aenqueue_is_awaited(autospec):
    """As in the test of an async view."""
    task = kvorum.Tasks("memory:").task(lambda _order: None)

    with mock.patch.object(task, "aenqueue", autospec=autospec, return_value="job") as aenqueue:
        assert await task.aenqueue(7) == "job"

    aenqueue.assert_awaited_once_with(7)


async def test_mock_of_a_transaction_has_awaitable_reads_and_plain_writes():
    """The mock is made from the class."""
    tr = mock.create_autospec(kvorum.AsyncTransaction, instance=True)
    tr.get.return_value = 1

    assert tr.set("visits", await tr.get("visits") + 1) is tr.set.return_value
    tr.set.assert_called_once_with("visits", 2)


@kvorum.transactional
async def read(tr): ...


@kvorum.transactional
def write(tr): ...


@pytest.mark.parametrize("autospec", [None, True])
async def test_mock_of_a_transactional_function_is_awaitable_if_the_function_is(autospec):
    """The decorator returns a plain ``def`` for both kinds."""
    with (
        mock.patch(f"{__name__}.read", autospec=autospec, return_value=1),
        mock.patch(f"{__name__}.write", autospec=autospec, return_value=2),
    ):
        assert (await read(None), write(None)) == (1, 2)
