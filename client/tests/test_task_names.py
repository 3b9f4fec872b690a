"""A script's tasks have the names that a worker gives them, however the script was started."""

from __future__ import annotations

import runpy
import subprocess
import sys

import pytest

import kvorum

pytestmark = pytest.mark.slow

SHOP = """
import functools, multiprocessing, os, sys
import kvorum

app = kvorum.Tasks(os.environ.get("SHOP_URL", "memory:"))

@app.task(limit=2)
@functools.cache
def publish():
    return "published"

class Print:
    def __call__(self): ...

app.task(Print())
app.schedule("daily", publish, every=86400)

@app.on_failure
def alarm(job): ...

def names():
    print("names:", *app.tasks, app.schedules["daily"].task.name, *app.hooks.failures, flush=True)

def work():
    from kvorum_client.tasks.worker import Settings, work
    work(app, Settings(concurrency=1, start_method=sys.argv[3]), load="shop:app")

if __name__ in {"__main__", "<run_path>"}:
    if sys.argv[2:]:
        child = multiprocessing.get_context(sys.argv[1]).Process(target=globals()[sys.argv[2]])
        child.start()
        if sys.argv[2] == "work":
            try:
                jobs = [app.named(name).enqueue() for name in ("__mp_main__.publish", "shop.publish")]
                print(*(job.result(30) for job in jobs))
            finally:
                child.terminate()
        child.join()
    else:
        names()
"""


@pytest.fixture
def python(tmp_path):
    """Run Python beside the script, which is a module and also part of a package."""
    (tmp_path / "site_of").mkdir()
    for name in ("shop.py", "site_of/shop.py", "shop"):
        (tmp_path / name).write_text(SHOP)

    def run(*arguments):
        command = [sys.executable, *arguments]
        return subprocess.run(command, cwd=tmp_path, input="", capture_output=True, text=True, check=True).stdout

    return run


@pytest.mark.extended(after=4)
@pytest.mark.parametrize(
    ("module", "command"),
    [
        ("shop", "shop.py"),
        ("shop", "shop.py spawn names"),
        ("shop", "shop.py forkserver names"),
        ("shop", "-m cProfile -o profile shop.py"),
        ("shop", "-m pdb -c continue shop.py"),
        ("shop", "-m trace --count --no-report --file counts shop.py"),
        ("shop", "-c __import__('runpy').run_path('shop.py')"),
        ("shop", "-c __import__('runpy').run_module('shop',run_name='__main__')"),
        ("site_of.shop", "-m site_of.shop"),
        ("site_of.shop", "-m site_of.shop spawn names"),
        ("site_of.shop", "-m cProfile -o profile -m site_of.shop"),
        ("__main__", "shop"),
        ("__main__", "shop spawn names"),
    ],
)
def test_tasks_schedules_and_hooks_of_a_script_are_named_after_its_module(python, module, command):
    """A file without ``.py`` has no module, and still has the same names in its children."""
    assert f"names: {module}.publish {module}.Print {module}.publish {module}.alarm\n" in python(*command.split())


@pytest.mark.extended(after=1)
@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_worker_in_a_spawned_child_runs_the_jobs_of_both_names(python, tmp_path, monkeypatch, start_method):
    """Releases before 0.12.0 have stored the first name, and such a worker of theirs ran those jobs."""
    url = f"file:{tmp_path}/data"
    monkeypatch.setenv("SHOP_URL", url)
    with kvorum.connect(url):
        assert python("shop.py", "spawn", "work", start_method) == "published published\n"


def test_function_that_a_program_has_loaded_from_a_file_is_not_named_after_that_program(tmp_path):
    """A web server and a worker are different programs, and both must give it the name that its jobs have."""
    (tmp_path / "plugin.py").write_text("def send(): ...")
    loaded = runpy.run_path(str(tmp_path / "plugin.py"))

    assert kvorum.Tasks("memory:").task(loaded["send"]).name == "<run_path>.send"


def publish():
    return "of another program"


def test_imported_task_does_not_take_the_jobs_of_a_script():
    """They may belong to another program on the same queue, whose function has the same name."""
    app = kvorum.Tasks("memory:")
    task = app.task(publish)

    assert (app.find(f"{__name__}.publish"), app.find("__mp_main__.publish")) == (task, None)


TWICE = """
import importlib, multiprocessing, sys
from common import app

class Print:
    def __call__(self): ...
    def send(self): ...

def add_tasks():
    @app.task
    def publish(): ...

    @app.on_failure
    def alarm(job): ...

    app.schedule("daily", publish, every=86400)

add_tasks()
for function in Print(), Print().send, lambda: None:
    app.task(function)

def serve():
    module = importlib.import_module("twice")
    print(*app.tasks, *app.hooks.failures)
    try:
        module.add_tasks()
    except ValueError as problem:
        print(problem)

if __name__ == "__main__":
    child = multiprocessing.get_context(sys.argv[1]).Process(target=serve)
    child.start()
    child.join()
"""


@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_script_may_be_imported_under_its_own_name_too(python, tmp_path, start_method):
    """As ``uvicorn.run("twice:web")`` does. A second closure from one module is still refused."""
    (tmp_path / "common.py").write_text("import kvorum\napp = kvorum.Tasks('memory:')")
    (tmp_path / "twice.py").write_text(TWICE)
    names = "add_tasks.<locals>.publish", "Print", "Print.send", "<lambda>", "add_tasks.<locals>.alarm"

    known, refusal = python("twice.py", start_method).splitlines()

    assert known.split() == [f"twice.{name}" for name in names]
    assert refusal.startswith("there is a task 'twice.add_tasks.<locals>.publish' already")
