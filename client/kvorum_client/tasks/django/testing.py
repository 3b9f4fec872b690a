"""For a site's tests under Django's own runner."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kvorum_client._sharing.for_tests import in_memory
from kvorum_client.tasks.django.site import site_tasks
from kvorum_client.tasks.django.sql import _commit_in_test
from kvorum_client.tasks.eager import ATTEMPTS_MAX, EagerWorker

if TYPE_CHECKING:
    from unittest import TestCase as _Base

    from kvorum_client.tasks._stored.records import JobInfo
else:
    _Base = object


class TasksMixin(_Base):
    """
    A test mixin that gives tasks and kvorum's other back ends empty in-memory databases in each test.

    List it before ``TestCase`` among the base classes.
    """

    __worker = EagerWorker()

    @classmethod
    def setUpClass(cls) -> None:
        """Set up the class with in-memory databases, so that jobs of ``setUpTestData`` reach no site and no test."""
        cls.enterClassContext(in_memory())
        cls.__worker = EagerWorker()
        super().setUpClass()

    def run(self, result: Any = None) -> Any:
        """Run one test with empty in-memory databases, even if a subclass overrides ``setUp``."""
        with in_memory():
            return super().run(result)

    def run_tasks(self, alias: str = "default", *, delayed: bool = True, most: int = ATTEMPTS_MAX) -> list[JobInfo]:
        """
        Run the enqueued jobs in this thread, as `EagerWorker.run` does.

        This includes jobs that wait for an SQL commit, which a ``TestCase`` never makes.
        """
        app, seen = site_tasks(alias), list["JobInfo"]()
        while True:
            _commit_in_test(unfinished=True)
            if not (more := self.__worker.run(app, delayed=delayed, most=most - len(seen))):
                return seen
            seen += more
