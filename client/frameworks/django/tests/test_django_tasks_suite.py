"""
Django's own tests of tasks, from its source package.

They are written for its two back ends, so kvorum's is put in their place. A test that is set to None needs what only
they have, or lack.
"""

import pytest
from django.tasks import TaskResultStatus, task_backends
from django.tasks.backends import dummy, immediate
from tasks import test_dummy_backend, test_immediate_backend, test_tasks

from kvorum_client.backends.connection import shared_database
from kvorum_client.tasks.django import KvorumBackend
from kvorum_client.tasks.eager import EagerWorker


class Recorded(KvorumBackend):
    """Shows the stored jobs as the dummy back end does."""

    @property
    def results(self):
        return [self.get_result(job.id) for job in self.app.queue().jobs("waiting")]

    def clear(self):
        self.app.db.clear()


class Worked(KvorumBackend):
    """Has each job run before `enqueue` returns, and gives what is stored of it then."""

    def enqueue(self, task, args, kwargs):
        result = super().enqueue(task, args, kwargs)
        assert result.status == TaskResultStatus.READY
        EagerWorker().run(self.app)
        result.refresh()
        return result


@pytest.fixture(scope="module")
def urls(cluster, tmp_path_factory):
    return f"file:{tmp_path_factory.mktemp('file')}", f"{cluster.url}/suite?timeout=60"


class OnKvorum:
    @pytest.fixture(autouse=True)
    def _back_ends(self, urls, monkeypatch):
        # pytest gives no parameters to a TestCase, so each kind of database has a class.
        monkeypatch.setenv("KVORUM_URL", url := urls[type(self).__name__.endswith("OnCluster")])
        monkeypatch.setattr("kvorum_client._sharing.databases._databases", {None: shared_database(url)})
        for module in (dummy, test_dummy_backend, test_tasks):
            monkeypatch.setattr(module, "DummyBackend", Recorded)
        for module in (immediate, test_immediate_backend, test_tasks):
            monkeypatch.setattr(module, "ImmediateBackend", Worked)
        shared_database(None).clear()


class TestTasks(OnKvorum, test_tasks.TaskTestCase):
    pass


class TestTasksOnCluster(TestTasks):
    pass


class TestWaiting(OnKvorum, test_dummy_backend.DummyBackendTestCase):
    test_refresh_result = test_refresh_result_async = None  # they change an object in the dummy's list


class TestWaitingOnCluster(TestWaiting):
    pass


class TestRunning(OnKvorum, test_immediate_backend.ImmediateBackendTestCase):
    test_cannot_get_result = test_cannot_refresh_result = test_cannot_pass_run_after = None  # kvorum's can


class TestRunningOnCluster(TestRunning):
    pass


class AtOnce(OnKvorum):
    @pytest.fixture(autouse=True)
    def _without_on_commit(self, monkeypatch):
        make = task_backends.create_connection

        def with_option(alias):
            backend = make(alias)
            backend.app.options = {"ON_COMMIT": False}
            return backend

        monkeypatch.setattr(task_backends, "create_connection", with_option)


class TestWaitingInTransaction(AtOnce, test_dummy_backend.DummyBackendTransactionTestCase):
    pass


class TestWaitingInTransactionOnCluster(TestWaitingInTransaction):
    pass


class TestRunningInTransaction(AtOnce, test_immediate_backend.ImmediateBackendTransactionTestCase):
    pass


class TestRunningInTransactionOnCluster(TestRunningInTransaction):
    pass
