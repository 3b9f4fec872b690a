"""The examples of docs/tasks/flask-fastapi.md and docs/workers.md that need other projects."""

import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest
from sqlalchemy import create_engine, event, text
from sqlalchemy.orm import Session

import kvorum
from tests.support.markdown import code

DOCS = Path(__file__).parents[3] / "docs"
WAIT_S = 90


def test_only_committed_work_is_enqueued(tmp_path):
    """Rollbacks, savepoints and a closed session drop their jobs."""
    (example,) = code((DOCS / "tasks/flask-fastapi.md").read_text(), "py", "from sqlalchemy")
    exec(example, made := {"kvorum": kvorum})
    engine, later = create_engine(f"sqlite:///{tmp_path}/shop.db"), made["enqueue_on_commit"]
    with kvorum.connect("memory:") as db, Session(engine) as session:
        app = kvorum.Tasks(db)
        task = app.named("shop.send_mail")

        def enqueued():
            return sorted(job.arguments[0][0] for job in app.queue().jobs("waiting"))

        later(session, task, "rolled back")
        session.rollback()
        later(session, task, "closed")
        session.close()
        session.execute(text("create table orders (id integer)"))
        later(session, task, "committed")
        with session.begin_nested():
            later(session, task, "released")
        outer = session.begin_nested()
        with session.begin_nested():
            later(session, task, "in a savepoint that is undone")
        outer.rollback()
        assert enqueued() == []
        session.commit()
        session.commit()
        assert enqueued() == ["committed", "released"]
    engine.dispose()
    for name, function in re.findall(r'Session, "(\w+)"\)\ndef (\w+)', example):
        event.remove(Session, name, made[function])


@pytest.mark.extended
def test_a_changed_task_is_reloaded(tmp_path):
    """With the page's own command."""
    (command,) = code((DOCS / "workers.md").read_text(), "sh", "watchfiles ")
    program, url = "import kvorum\napp = kvorum.Tasks()\napp.task(name='v')(lambda: {!r})\n", f"file:{tmp_path}/data"
    (tmp_path / "shop.py").write_text(program.format("old"))
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"KVORUM_URL": url, "PATH": path}
    with kvorum.connect(url) as db, subprocess.Popen(shlex.split(command), cwd=tmp_path, env=environment) as watcher:
        try:
            app = kvorum.Tasks(db)
            assert app.named("v").enqueue().result(WAIT_S) == "old"
            (first,), end = app.workers(), time.monotonic() + WAIT_S
            (tmp_path / "shop.py").write_text(program.format("changed"))
            while first in app.workers():
                assert time.monotonic() < end
                time.sleep(0.05)
            assert app.named("v").enqueue().result(WAIT_S) == "changed"
        finally:
            watcher.terminate()  # a test run in the background inherits an ignored SIGINT
