"""The client's modules have moved into rooms, and every path of a release still leads to them."""

from __future__ import annotations

import importlib.util
import inspect
import pkgutil
import typing
from unittest import mock

import pytest

import kvorum
from kvorum_client._calls import watch
from kvorum_client._former import PRESENT_PATH
from tests.releases.released import EARLIER, FIFTH, FIXTURES, TODAY, as_programs, output

LISTED = [line.split() for file in sorted(FIXTURES.glob("*/modules.txt")) for line in file.read_text().splitlines()]
NAMES = {path: [name for other, *names in LISTED if other == path for name in names] for path, *_ in LISTED}
NEED_A_FRAMEWORK = ("kvorum_client.backends.", "kvorum_client.celery", "kvorum_client.tasks.django")
IMPORT_ALL = """
import importlib, sys
for line in sys.argv[1:]:
    path, *names = line.split()
    module = importlib.import_module(path)
    assert sys.modules[module.__name__] is module and module.__spec__.name == module.__name__, path
    for name in names:
        exec(f"from {path} import {name}", {})
    if not path.endswith(".transactional"):  # its function has always hidden it
        assert eval(path, {"kvorum_client": sys.modules["kvorum_client"]}) is module, path
"""
VALUES = """
import pickle, sys, kvorum
from kvorum_client.database.codecs import JsonCodec
with kvorum.connect("memory:") as db:
    app = kvorum.Tasks(db)
    job = app.task(name="add")(lambda a, b: a + b).enqueue(1, 2)
    changes = db.watch()
    db.set("key", 1)
    values = [job.info(), app.queue("default").stats(), next(changes), kvorum.Subspace(("shop",)), JsonCodec()]
values += [kvorum.SoftTimeoutError("late"), kvorum.JobNotFoundError("gone"), kvorum.NotACounterError("text")]
"""
DUMP = VALUES + "print(pickle.dumps(values).hex())"
LOAD = """
import pickle, sys
info, stats, change, *others = values = pickle.loads(bytes.fromhex(sys.argv[1]))
print(info.task, stats.waiting, change.value, *(f"{type(each).__module__}.{type(each).__name__}" for each in values))
"""


@pytest.mark.fresh_interpreter
@pytest.mark.parametrize("order", [sorted, lambda paths: sorted(paths, reverse=True)], ids=["forward", "backward"])
def test_every_module_of_a_release_gives_every_name_that_it_had(order):
    """In a new interpreter, so that some former paths are imported before their module is loaded, and some after."""
    paths = order(path for path in NAMES if not path.startswith(NEED_A_FRAMEWORK))
    of_classes = {each.__module__ for name in kvorum.__all__ if inspect.isclass(each := getattr(kvorum, name))}

    assert {path for path in PRESENT_PATH if "._" not in path} - of_classes < set(paths)
    output([*TODAY.python, "-c", IMPORT_ALL, *(" ".join([path, *NAMES[path]]) for path in paths)])


def test_modules_that_need_a_framework_have_not_moved():
    """They cannot be imported here; `make frameworks` and `make django` do that."""
    package = FIXTURES.parents[2] / "client"
    files = [package / path.replace(".", "/") for path in NAMES if path.startswith(NEED_A_FRAMEWORK)]

    assert files
    assert [file for file in files if not (file.is_dir() or file.with_suffix(".py").is_file())] == []


@pytest.mark.fresh_interpreter
@pytest.mark.parametrize("release", as_programs([FIFTH, EARLIER[-1]]))
@pytest.mark.parametrize("old", ["writer", "reader"])
def test_pickles_pass_between_the_releases(release, old):
    """As through a shared cache during a rollout. The classes have the same names in both."""
    writer, reader = (release, TODAY) if old == "writer" else (TODAY, release)
    pickled = output([*writer.python, "-c", DUMP])

    read = output([*reader.python, "-c", LOAD, pickled])

    assert read == output([*writer.python, "-c", LOAD, pickled])
    assert "kvorum_client.tasks.records.JobInfo" in read


def test_public_classes_show_no_room_and_can_be_inspected():
    """Dead letters store the path of an error's class, and tools find a class's source and hints by that path."""
    classes = [each for name in kvorum.__all__ if inspect.isclass(each := getattr(kvorum, name))]

    assert [each for each in classes if "._" in each.__module__] == []
    assert all(pkgutil.resolve_name(f"{each.__module__}.{each.__name__}") is each for each in classes)
    assert "class Database" in inspect.getsource(kvorum.Database)
    assert typing.get_type_hints(kvorum.Change)


def test_patch_of_a_former_path_reaches_the_module():
    """Programs' tests do that."""
    with mock.patch("kvorum_client.watch.WAIT_S", 0.5):
        assert watch.WAIT_S == 0.5


def test_path_that_never_existed_is_not_found():
    """Neither beside the former paths nor below one."""
    assert importlib.util.find_spec("kvorum_client.tasks.pool") is None
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("kvorum_client.pool.more")
