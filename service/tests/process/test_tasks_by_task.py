"""``kvorum tasks stats``, and the jobs of one task."""

import json

import pytest

import kvorum
from kvorum_client.tasks.eager import EagerWorker
from tests.support import harness

pytestmark = pytest.mark.process


def test_tasks_are_counted_and_listed_and_a_cut_is_marked(tmp_path):
    """A name sends no codes to the terminal."""
    url, name = f"file:{tmp_path}/data", "[red]\x1b[2J"

    def run(*arguments):
        done = harness.kvorum("tasks", *arguments, "--url", url)
        assert done.returncode == 0, done.stderr
        return done

    with kvorum.connect(url) as db:
        app = kvorum.Tasks(db)
        divide = app.task(name="divide", attempts=2)(lambda number: kvorum.report_progress("half") or 1 / number)
        _, done = divide.enqueue(0), divide.enqueue(1)
        EagerWorker().run(app)
        db.run(lambda tr: [divide.using(tr=tr).enqueue(1) for _ in range(1001)])
        rare = app.task(name=name)(lambda: None).enqueue()

        cut = run("stats", "--scan", "5")
        assert [line.split()[:9] for line in cut.stdout.splitlines()[1:]] == [["divide", "default", "5+", *"001102"]]
        assert "--scan 0" in cut.stderr
        assert run("stats", "default").stdout.splitlines()[1].split() == [r"[red]\x1b[2J", "default", *"1000000--"]
        rows = json.loads(run("stats", "--scan", "0", "--output", "json").stdout)
        assert [(row["task"], row["waiting"], row["partly_counted"]) for row in rows] == [
            (name, 1, []),
            ("divide", 1001, []),
        ]
        assert [
            line.split("\t")[0] for line in run("jobs", "default", "waiting", "--task", name).stdout.splitlines()
        ] == [rare.id]
        missed = run("jobs", "default", "waiting", "--task", name, "--scan", "1001")
        assert (missed.stdout, "--scan 0" in missed.stderr) == ("", True)
        (dead,) = json.loads(run("jobs", "default", "dead", "--task", "divide", "--output", "json").stdout)
        shown = json.loads(run("show", divide.using(after=[done, rare]).enqueue(1).id).stdout)
        assert shown["after"] == [done.id, rare.id]
        assert shown["waits_for"] == [{"id": rare.id, "task": name, "state": "waiting"}]
        assert dead["progress"] == "half"
        assert [(each["number"], "ZeroDivisionError" in each["error"]) for each in dead["errors"]] == [
            (1, True),
            (2, True),
        ]
