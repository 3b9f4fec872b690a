"""Hooks and names with the tasks of a Django site."""

from django.db import connection, transaction

from kvorum_client.tasks.django.site import SiteTasks


def test_a_name_is_enqueued_on_commit_and_the_failure_hook_has_sql(kvorum_tasks):
    """The producer's app lacks the task."""
    app, heard = SiteTasks("hooks"), []
    app.task(name="divide", attempts=1)(lambda by: 1 / by)
    app.on_failure(lambda job: heard.append((job.id, connection.cursor().execute("select 1").fetchone())))
    with transaction.atomic():
        job = SiteTasks("hooks").named("divide").enqueue(0)
        assert app.queue().stats().waiting == 0
    assert [each.state for each in kvorum_tasks.run(app)] == ["dead", "done"]
    assert heard == [(job.id, (1,))]
