"""What kvorum uses of Celery's and kombu's insides. The other files test what each hook is for."""

import ast
import functools
from pathlib import Path

import pytest
from celery.app import trace

from kvorum_client.celery import _insides


@pytest.mark.parametrize("hook", _insides.HOOKS, ids=lambda hook: hook.place)
def test_a_hook_is_there_and_its_loss_would_be_noticed(hook):
    """Whether a part of it is renamed, or the whole has moved."""
    assert _insides.lacks(hook) == []
    assert _insides.lacks(hook._replace(words=("renamed",))) == [f"renamed in {hook.place}"]
    assert _insides.lacks(hook._replace(place=f"{hook.place}_moved")) == [f"{hook.place}_moved"]


def closure(function):
    return lambda *arguments: function(*arguments)  # noqa: PLW0108 - as Sentry wraps


@pytest.mark.parametrize("wrap", [closure, functools.partial])
@pytest.mark.parametrize("shows_original", [False, True])
def test_a_tracers_wrapper_is_no_loss(monkeypatch, wrap, shows_original):
    """A real loss is named only if the wrapper leads to Celery's function."""
    hook = next(hook for hook in _insides.HOOKS if hook.place.endswith(":build_tracer"))
    wrapper = functools.update_wrapper(wrap(trace.build_tracer), trace.build_tracer)
    if not shows_original:
        del wrapper.__wrapped__
    monkeypatch.setattr(trace, "build_tracer", wrapper)

    assert _insides.lacks(hook) == []
    assert bool(_insides.lacks(hook._replace(words=("renamed",)))) == shows_original


def test_no_other_file_uses_a_private_name_of_celery():
    """Celery's classes have them, and so the channel and the back end inherit them."""
    private = {word for hook in _insides.HOOKS for word in hook.words if word.startswith("_")}
    overridden = {"_size", "_purge", "_qos"}
    files = {*Path(_insides.__file__).parent.glob("*.py")} - {Path(_insides.__file__)}
    nodes = [node for file in files for node in ast.walk(ast.parse(file.read_text()))]
    assert {node.attr for node in nodes if isinstance(node, ast.Attribute)} & private == overridden


def test_a_worker_names_a_missing_hook_and_goes_on(url, make_site):
    """As if a release of Celery had dropped an attribute."""
    site = make_site(url, "import celery.worker.request as it\ndel it.Request.acknowledged\n", result_backend=None)
    worker = site.worker()
    site.until(lambda: "kvorum misses acknowledged in celery.worker.request:Request, with Celery 5." in worker.text)
    assert site.app.control.ping([worker.name], timeout=60)


@pytest.mark.parametrize(("broker", "is_loaded"), [("kvorum://localhost/app", "True"), ("memory://", "False")])
def test_a_parent_of_senders_loads_the_broker_for_them(make_site, broker, is_loaded):
    """It starts no thread for that, and gevent can still patch a child. Another broker loads nothing."""
    program = """if True:
        import os, sys, threading, jobs
        jobs.app.finalize()
        for batch in range(2):
            if not os.fork():
                print({"kvorum_client.celery._transport", "thriftpy2"} <= {*sys.modules}, flush=True)
                import gevent.monkey
                gevent.monkey.patch_all()  # as gunicorn's worker does; a warning would be in the output
                os._exit(0)
            os.wait()
        print(threading.active_count())
    """
    assert make_site(broker, result_backend=None).run("-c", program).stdout.split() == ["False", is_loaded, "1"]
