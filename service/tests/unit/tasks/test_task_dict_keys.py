"""No part of a job comes back with other keys than it was given."""

import pytest

import kvorum


def test_keys_that_are_no_strings_are_refused_in_meta_progress_and_results(kvorum_db, kvorum_tasks):
    """As with a date, such a result fails its job, and such a report is skipped."""
    app, changed = kvorum.Tasks(kvorum_db), {"deep": [{1: 1}]}
    returns = app.task(name="returns", attempts=1)(lambda: changed)
    reports = app.task(name="reports", attempts=1)(lambda: kvorum.report_progress(changed))
    with pytest.raises(TypeError, match="has the key 1"):
        returns.using(meta=changed)

    returned, reported = returns.enqueue(), reports.enqueue()
    kvorum_tasks.run(app)

    assert returned.info().state == "dead"
    assert "has the key 1" in returned.info().error_message
    assert (reported.info().state, reported.info().progress) == ("done", None)


@pytest.mark.parametrize("key", [(1, 2), b"x"])
def test_key_that_json_cannot_write_gets_the_same_advice(key, kvorum_db, kvorum_tasks, caplog):
    """Python's own text would offer numbers as keys."""
    app = kvorum.Tasks(kvorum_db)
    reports = app.task(name="reports")(lambda: kvorum.report_progress({key: 1}))
    with pytest.raises(TypeError, match="use strings as keys"):
        reports.using(meta={key: 1})

    reports.enqueue()
    kvorum_tasks.run(app)

    assert "use strings as keys" in caplog.text
