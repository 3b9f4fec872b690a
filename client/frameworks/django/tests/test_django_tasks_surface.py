"""The command line that sites' manifests rely on."""

from django.core.management import load_command_class

WORKER = """
    first second --backend=mail -q a --queue=b -c 2 --concurrency=3 --async-concurrency=4 --max-jobs=5 --grace=6
    --lease=7 --no-schedules --health=8 --log-level=warning --start-method=spawn
"""


def test_command_line_of_the_worker_is_kept():
    """It stands in manifests."""
    parser = load_command_class("kvorum_client.tasks.django", "kvorum_worker").create_parser("manage.py", "worker")

    found = vars(parser.parse_args(WORKER.split()))

    wanted = {"modules": ["first", "second"], "backend": "mail", "queue": ["a", "b"], "concurrency": 3}
    wanted |= {"async_concurrency": 4, "max_jobs": 5, "grace": 6, "lease": 7}
    wanted |= {"no_schedules": True, "health": "8", "log_level": "warning", "start_method": "spawn"}
    assert {name: found[name] for name in wanted} == wanted
    assert parser.parse_args([]).backend == "default"
