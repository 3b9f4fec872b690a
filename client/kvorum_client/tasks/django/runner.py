"""Values for ``TEST_RUNNER``."""

import multiprocessing
from typing import Any

from django.test.runner import DiscoverRunner, ParallelTestSuite

from kvorum_client.tasks import at_once


def _run_eagerly(arguments: Any) -> Any:
    at_once.begin()
    return ParallelTestSuite.run_subsuite(arguments)


class _Suite(ParallelTestSuite):
    process_setup = at_once.isolate


class _EagerSuite(_Suite):
    process_setup_args, run_subsuite = (True,), _run_eagerly


class IsolatedRunner(DiscoverRunner):
    """Django's test runner, with each URL of kvorum leading to a database in memory."""

    parallel_test_suite = _Suite

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        at_once.isolate(isinstance(self, EagerRunner))
        if self.parallel > 1:  # a forked process cannot have a database of its own
            multiprocessing.set_start_method("spawn", force=True)


class EagerRunner(IsolatedRunner):
    """An `IsolatedRunner` under which each job runs when it is enqueued."""

    parallel_test_suite = _EagerSuite

    def setup_databases(self, **kwargs: Any) -> Any:
        """Run jobs from here on, also those of ``post_migrate``."""
        at_once.begin()
        return super().setup_databases(**kwargs)
