"""What sites rely on from 0.4.0 on. Django names the other methods of a back end, and tests them."""

import inspect
import pkgutil

import pytest
from django.core.management import load_command_class

from tests.releases.signatures import keeps

SIGNATURES = {
    "KvorumBackend": "(alias, params)",
    "TasksMixin.run_tasks": "(self, alias='default', *, delayed=True, most=1000)",
    "site_tasks": "(alias='default')",
}
WORKER = """
    first second --backend=mail -q a --queue=b -c 2 --concurrency=3 --async-concurrency=4 --max-jobs=5 --grace=6
    --lease=7 --no-schedules --health=8 --log-level=warning --start-method=spawn
"""


@pytest.mark.parametrize("name", SIGNATURES)
def test_calls_are_kept(name):
    """A signature may only accept more."""
    found = inspect.signature(pkgutil.resolve_name(f"kvorum_client.tasks.django.{name}"))
    today = str(inspect.Signature([each.replace(annotation=each.empty) for each in found.parameters.values()]))
    assert keeps(SIGNATURES[name], today), today


def test_command_line_of_the_worker_is_kept():
    """It stands in manifests."""
    parser = load_command_class("kvorum_client.tasks.django", "kvorum_worker").create_parser("manage.py", "worker")

    found = vars(parser.parse_args(WORKER.split()))

    wanted = {"modules": ["first", "second"], "backend": "mail", "queue": ["a", "b"], "concurrency": 3}
    wanted |= {"async_concurrency": 4, "max_jobs": 5, "grace": 6, "lease": 7}
    wanted |= {"no_schedules": True, "health": "8", "log_level": "warning", "start_method": "spawn"}
    assert {name: found[name] for name in wanted} == wanted
    assert parser.parse_args([]).backend == "default"
