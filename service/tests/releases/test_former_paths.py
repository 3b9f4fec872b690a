"""Pickles and dead letters record the module of a class, so those paths load although the modules have moved."""

from __future__ import annotations

import importlib.util
import inspect
import pkgutil
import typing

import pytest

import kvorum
from kvorum_client._former import PRESENT_PATH
from tests.releases.released import PREVIOUS, TODAY, output

VALUES = """
import pickle, sys, kvorum
with kvorum.connect("memory:") as db:
    app = kvorum.Tasks(db)
    job = app.task(name="add")(lambda a, b: a + b).enqueue(1, 2)
    changes = db.watch()
    db.set("key", 1)
    values = [job.info(), app.queue("default").stats(), next(changes), kvorum.Subspace(("shop",))]
    values += [kvorum.Queue(db, "mail").stats(), kvorum.LockHolder("ana", 7), kvorum.JobLostError("lost")]
values += [kvorum.SoftTimeoutError("late"), kvorum.JobNotFoundError("gone"), kvorum.NotACounterError("text")]
with kvorum.connect("memory:?values=cbor") as db, db.mirror() as mirror:  # loads its codec after all else
    values += [mirror.snapshot()]
print(pickle.dumps(values).hex())
"""
LOAD = """
import pickle, sys
info, stats, change, *others = values = pickle.loads(bytes.fromhex(sys.argv[1]))
print(info.task, stats.waiting, change.value, *(f"{type(each).__module__}.{type(each).__name__}" for each in values))
"""
ERRORS = """
import kvorum
kinds = [kvorum.KvorumError]
for kind in kinds:
    kinds += kind.__subclasses__()
    print(f"{kind.__module__}.{kind.__name__}")
"""
IMPORT = """
import importlib, sys
for path in sys.argv[1:]:
    assert any(getattr(each, "__module__", "") == path for each in vars(importlib.import_module(path)).values()), path
"""


@pytest.mark.fresh_interpreter
@pytest.mark.parametrize("reverse", [False, True])
def test_each_stored_path_leads_to_a_class_that_bears_it(reverse):
    """In a new interpreter, so that some paths are imported before their module is loaded, and some after."""
    needs_django = "kvorum_client.backends._django."
    paths = {stored for stored, present in PRESENT_PATH.items() if not present.startswith(needs_django)}
    paths.remove("kvorum_client.database._aio.cbor")  # its class bears its other path

    output([*TODAY.python, "-c", IMPORT, *sorted(paths, reverse=reverse)])


@pytest.mark.fresh_interpreter
@pytest.mark.parametrize("old", ["writer", "reader"])
def test_pickles_pass_between_the_releases(old):
    """As through a shared cache during a rollout. The classes have the same names in both."""
    writer, reader = (PREVIOUS, TODAY) if old == "writer" else (TODAY, PREVIOUS)
    pickled = output([*writer.python, "-c", VALUES])

    read = output([*reader.python, "-c", LOAD, pickled])

    assert read == output([*writer.python, "-c", LOAD, pickled])
    assert "kvorum_client.tasks.records.JobInfo" in read


@pytest.mark.fresh_interpreter
def test_errors_keep_their_paths():
    """Also those that programs know only by a base class, since a dead letter names the class that was raised."""
    previous, today = ({*output([*each.python, "-c", ERRORS]).split()} for each in (PREVIOUS, TODAY))

    assert "kvorum_client.watch._HistoryWentBackError" in previous
    assert previous <= today


def test_public_classes_can_be_inspected():
    """Tools find a class's source and hints by its path."""
    classes = [each for name in kvorum.__all__ if inspect.isclass(each := getattr(kvorum, name))]

    assert all(pkgutil.resolve_name(f"{each.__module__}.{each.__name__}") is each for each in classes)
    assert "class LockHolder" in inspect.getsource(kvorum.LockHolder)
    assert typing.get_type_hints(kvorum.Change)


def test_path_that_no_data_names_is_not_found():
    """Neither beside the stored paths nor below one."""
    assert importlib.util.find_spec("kvorum_client.pool") is None
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("kvorum_client.tls.more")
