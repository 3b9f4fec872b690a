"""``kvorum worker`` with its real processes. Each test has a queue of its own in one directory."""

from __future__ import annotations

import asyncio
import http.client
import os
import runpy
import signal
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from opentelemetry.sdk.trace import TracerProvider

import kvorum
from kvorum.testing import find_free_ports, wait_for
from kvorum_client import WatchRange
from kvorum_client.toolkit import on_loop
from tests.process.console_page import started
from tests.support.fork_server import KVORUM, kvorum_with, run, spawn

PROGRAM = Path(__file__).parents[1] / "support" / "worker_tasks.py"
WAIT_S = 60
PATIENT = kvorum_with("kvorum_client.tasks._processes.children", CANCEL_S=600, EXIT_S=600)
NO_TYPER = [sys.executable, "-c", "import sys; sys.modules['typer'] = None; import kvorum.cli; kvorum.cli.main()"]


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    return f"file:{tmp_path_factory.mktemp('tasks')}"


@pytest.fixture(scope="module")
def app(url):
    with kvorum.connect(url) as db:
        yield runpy.run_path(str(PROGRAM), {"db": db}, "worker_tasks")["app"]


class Site:
    def __init__(self, app, url, folder):
        self.app, self.folder, self.queue, self.workers = app, folder, folder.name, []
        self.environment = os.environ | {"KVORUM_URL": url}
        (folder / PROGRAM.name).symlink_to(PROGRAM)

    def start(self, *options, command=KVORUM, **variables):
        command = [*command, "worker", "worker_tasks:app", "-q", self.queue, "-c", "2", "--lease", "120", *options]
        with (self.folder / "output").open("ab") as output:
            how = {"env": self.environment | variables, "cwd": self.folder, "stdout": output, "stderr": output}
            self.workers.append(spawn(command, **how))
        return self.workers[-1]

    def enqueue(self, name, *arguments):
        task = self.app.tasks.get(name) or self.app.tasks[f"worker_tasks.{name}"]
        return task.using(queue=self.queue).enqueue(*arguments)

    def call(self, name, *arguments):
        return self.enqueue(name, *arguments).result(WAIT_S)

    def dead(self, job):
        with pytest.raises(kvorum.JobFailedError):
            job.result(WAIT_S)
        return job.info()

    @property
    def output(self):
        return (self.folder / "output").read_text()

    def told(self, name):
        """The process ids that a task has written, once it has."""
        return [*map(int, until(lambda: (self.folder / name).read_text().split()))]

    def open(self, *names):
        for name in names:
            (self.folder / f"{name}.open").touch()


@pytest.fixture
def site(app, url, tmp_path):
    yield (site := Site(app, url, tmp_path))
    for worker in site.workers:
        with worker:
            worker.kill()
    if site.workers:
        sys.stdout.write(site.output)


def until(look):
    return wait_for(look, "such state", [SimpleNamespace(running=True, output="", tail=str)], WAIT_S)


def stat(pid):
    """A process's state and its parent."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
    except OSError:
        return ["Z", 0]


def all_end(pids):
    return until(lambda: all(stat(pid)[0] == "Z" for pid in pids))


def probe(port, path):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", path)
        return connection.getresponse().status


@pytest.mark.essential
@pytest.mark.parametrize("variables", [{}, {"OPENED": "1"}])
def test_tasks_of_each_kind_run_in_children(site, variables):
    """With a URL, and with a database that the import has opened. Large values cross the sockets whole."""
    worker, large = site.start(**variables), "x" * 900_000
    pid, echo = site.call("pid", large)
    site.call("count", site.queue)
    site.call("acount", site.queue)
    until(lambda: site.app.queue(site.queue).stats().done == 4)

    assert (echo, site.app.db.get(site.queue)) == (large, 2)
    assert pid != worker.pid


def test_several_queues_and_their_schedules(site):
    """Queues are named by repeating the option, or with commas."""
    site.start("--queue", f"{site.queue}-2,{site.queue}-3", SCHEDULED=f"{site.queue}-3")

    assert site.app.tasks["worker_tasks.pid"].using(queue=f"{site.queue}-2").enqueue().result(WAIT_S)
    assert until(lambda: site.app.db.get("scheduled", 0) >= 2)


def test_each_kind_has_its_concurrency(site):
    """Async jobs share one child, and take no slot of the blocking ones."""
    names = ["a1", "a2", "a3", "a4", "b1", "b2", "b3"]
    jobs = [site.enqueue("agated" if name < "b" else "gated", name) for name in names]
    site.start("--async-concurrency", "5")

    pids = [site.told(name)[0] for name in names[:-1]]
    assert (len({*pids[:4]}), len({*pids}), jobs[-1].info().state) == (1, 3, "waiting")
    site.open(*names)
    assert [job.result(WAIT_S) for job in jobs] == names


def test_async_jobs_are_claimed_many_at_a_time(site):
    """Also beside a single slot for blocking ones. They don't exceed their own slots."""
    names = [f"a{number}" for number in range(24)]
    for name in names:
        site.enqueue("agated", name)
    begin = site.app.connection.run(site.app.connection.db.client.get_read_version())
    site.start("-c", "1", "--async-concurrency", "20")
    for name in names[:20]:
        site.told(name)

    async def claims():
        versions, running = [], WatchRange(*site.app.store.span(site.queue, "running"))
        async with site.app.connection.db.client.watch(ranges=[running], from_version=begin) as watch:
            while len(versions) < 20:
                versions.append((await anext(watch)).version)
        return {*versions}

    assert len(site.app.connection.run(on_loop(claims()))) <= 8
    assert site.app.queue(site.queue).stats().running == 20


@pytest.mark.parametrize("task", ["stuck", "astuck"])
def test_cancel_ends_a_call_into_c_with_all_that_it_started(site, task):
    """Meanwhile the worker goes on with other jobs."""
    site.start()
    job, pids = site.enqueue(task, "stuck"), site.told("stuck")
    assert site.call("pid")

    assert job.cancel()
    assert all_end(pids)
    assert site.call("acount", site.queue) is None


def test_timeout_ends_a_call_into_c(site):
    """Its slot is free again."""
    site.start("-c", "1")

    assert "timeout of 0.2 s" in site.dead(site.enqueue("late", "late")).error
    assert site.call("pid")


@pytest.mark.parametrize("task", ["late", "worker_tasks.agated"])
def test_job_may_have_a_timeout_of_its_own(site, task):
    """Whether its task has one or not."""
    site.start()
    job = site.app.tasks[task].using(queue=site.queue, timeout=0.3).enqueue("own")

    assert "timeout of 0.3 s" in site.dead(job).error


def test_cancel_of_an_async_task_spares_its_neighbours(site):
    """It may clean up. What it has started ends with the last job of that child."""
    site.start(command=PATIENT)
    jobs = {
        name: site.enqueue("aspawning" if name == "spawning" else "agated", name) for name in ("spawning", "a", "b")
    }
    pids, _, _ = map(site.told, jobs)

    assert jobs["spawning"].cancel()
    assert jobs["a"].cancel()
    assert site.told("a.finally")
    site.open("b")
    assert jobs["b"].result(WAIT_S) == "b"
    assert jobs["b"].info().attempts == 1
    assert all_end(pids)


@pytest.mark.essential
@pytest.mark.parametrize(("how", "said"), [("exit", "exited with code 3"), ("kill", "killed by SIGKILL")])
def test_crash_costs_one_attempt_of_one_job(site, how, said):
    """What the child had started ends too."""
    site.start()
    other, _ = site.enqueue("gated", "other"), site.told("other")
    info = site.dead(site.enqueue("crash", "crash", how))
    site.open("other")

    assert (info.attempts, len(site.told("crash"))) == (2, 6)
    assert said in info.error
    assert all_end(site.told("crash"))
    assert (other.result(WAIT_S), len(site.told("other"))) == ("other", 1)


def test_crash_among_async_jobs_is_charged_to_its_cause(site):
    """The others run again, and keep their attempt."""
    site.start()
    others = [site.enqueue("agated", name) for name in "ab"]
    site.told("a"), site.told("b")

    assert site.dead(site.enqueue("acrash")).attempts == 2
    site.open(*"ab")
    assert [job.result(WAIT_S) for job in others] == ["a", "b"]
    for job, name in zip(others, "ab", strict=True):
        assert (job.info().attempts, job.info().starts) == (1, len(site.told(name)))
        assert job.info().interruptions[0].reason == "its process has exited with code 3"


def test_no_other_job_gets_a_job_killed_that_blocks_its_loop(site):
    """A new job moves to another child. The timeout and the cancel of a neighbour wait for the loop."""
    site.start(command=kvorum_with("kvorum_client.tasks._processes.children", BLOCKED_S=4))
    cancelled, _ = site.enqueue("agated", "cancelled"), site.told("cancelled")
    hog, _ = site.enqueue("ahogging", "hog"), site.told("hog.ready")
    hasty, pids = site.enqueue("ahasty"), site.told("hog")
    assert cancelled.cancel()
    site.open("new")
    (new := site.enqueue("agated", "new")).result(WAIT_S)
    until(lambda: f"job {hog.id} of worker_tasks.ahogging has blocked the loop of" in site.output)
    site.open("hog")

    assert [hog.result(WAIT_S), hasty.result(WAIT_S)] == [None, None]
    assert all_end(pids)
    assert (site.told("hog"), site.told("cancelled.finally"), len(site.told("new"))) == (pids, pids, 1)
    assert [job.info().starts for job in (hog, hasty, new)] == [1, 1, 1]


def test_blocked_loops_get_a_bounded_number_of_children(site):
    """A job that waits for a loop has not begun, so a stop leaves no interruption on it."""
    impatient = kvorum_with("kvorum_client.tasks._processes.link", BEGIN_S=0.1)
    worker = site.start("-c", "1", "--grace", "0.5", command=impatient)
    jobs = [(site.enqueue("ablocking", name), site.told(name))[0] for name in "ab"] + [site.enqueue("ablocking", "c")]
    until(lambda: jobs[-1].info().state == "running")
    worker.terminate()

    assert worker.wait(WAIT_S) == 0
    assert [job.info().starts for job in jobs] == [1, 1, 0]
    assert not (site.folder / "c").exists()


def test_time_in_which_another_job_blocks_the_loop_is_no_timeout(site):
    """The block lasts longer than the timeout."""
    site.start(command=kvorum_with("kvorum_client.tasks._processes.children", CANCEL_S=600, BLOCKED_S=600))
    site.enqueue("astalling"), site.told("stalling")

    assert site.call("aneighbour") is None


def test_limit_counts_the_subprocess_of_a_cancelled_job(site):
    """Another job keeps the child alive, and is not disturbed."""
    site.start("--lease", "600", command=PATIENT)
    other, _ = site.enqueue("agated", "other"), site.told("other")
    first, _ = site.enqueue("alimited", "first"), site.told("first")
    second = site.enqueue("alimited", "second")
    assert first.cancel()
    for _ in range(3):
        site.call("pid")

    assert second.info().state == "waiting"
    site.open("first", "second")
    assert second.result(WAIT_S) is None
    site.open("other")
    assert (other.result(WAIT_S), len(site.told("other"))) == ("other", 1)


def test_child_that_dies_before_it_begins_a_job_costs_nothing(site):
    """The job was on its way to a child that stood still."""
    site.start("-c", "1")
    child, _ = site.call("pid")
    os.kill(child, signal.SIGSTOP)
    until(lambda: stat(child)[0] == "T")
    job = site.enqueue("pid")
    until(lambda: job.info().state == "running")
    os.kill(child, signal.SIGKILL)

    assert job.result(WAIT_S)[0] != child
    assert job.info().starts == 1


def test_nothing_outlives_a_killed_parent(site):
    """Neither children, nor what they have started, nor the fork server."""
    worker = site.start()
    site.enqueue("stuck", "blocking"), site.enqueue("astuck", "async")
    pids = site.told("blocking") + site.told("async")
    server = stat(pids[0])[1]
    worker.kill()

    assert all_end([*pids, server])


def test_worker_ends_with_its_fork_server(site):
    """So do the children, and their process groups."""
    worker, _ = site.start(), site.enqueue("stuck", "stuck")
    child, in_group, apart = site.told("stuck")
    os.kill(int(stat(child)[1]), signal.SIGKILL)
    os.kill(apart, signal.SIGKILL)

    assert worker.wait(WAIT_S) == 1
    assert all_end([child, in_group])
    assert "fork server has died" in site.output


def test_sigterm_lets_running_jobs_end(site):
    """Also if it goes to every process. The worker is alive meanwhile, but not ready, and claims nothing."""
    [port] = find_free_ports(1)
    worker = site.start("--grace", "600", "--health", f"127.0.0.1:{port}")
    job, [child] = site.enqueue("gated", "slow"), site.told("slow")
    assert until(lambda: probe(port, "/readyz") == 200)
    for pid in (worker.pid, int(stat(child)[1]), child):
        os.kill(pid, signal.SIGTERM)
    until(lambda: "takes no more jobs" in site.output)
    later = site.enqueue("pid")

    assert [probe(port, path) for path in ("/livez", "/readyz?verbose", "/")] == [200, 503, 404]
    site.open("slow")
    assert worker.wait(WAIT_S) == 0
    assert (job.info().state, later.info().state) == ("done", "waiting")


@pytest.mark.parametrize("signals", [[signal.SIGTERM], [signal.SIGTERM, signal.SIGINT]])
def test_jobs_that_outlast_the_grace_period_keep_their_attempt(site, signals):
    """Ctrl-C during that period ends it. A task that catches the stop gets no result and no commit."""
    patient = kvorum_with("kvorum_client.tasks._parent.engine", LEAVE_S=600)
    worker = site.start("--grace", "0.1" if len(signals) == 1 else "600", command=patient)
    jobs = [site.enqueue("stuck", "blocking"), site.enqueue("acatching", "async")]
    pids = site.told("blocking") + site.told("async")
    for number in signals:
        worker.send_signal(number)
        until(lambda: "takes no more jobs" in site.output)

    assert worker.wait(WAIT_S) == 0
    assert [(job.info().state, job.info().attempts) for job in jobs] == [("waiting", 0)] * 2
    assert [each.reason for job in jobs for each in job.info().interruptions] == ["its worker was shut down"] * 2
    assert (site.app.db.get(jobs[1].id), site.told("async.soft")[1]) == (None, False)
    assert all_end(pids)


def test_children_are_replaced_after_so_many_jobs(site):
    """The old ones end."""
    site.start("-c", "1", "--max-jobs", "2")
    pids = [site.call("pid")[0] for _ in range(5)]

    assert [pids.index(pid) for pid in pids] == [0, 0, 2, 2, 4]
    assert all_end(pids[:4])


def test_task_may_fork_and_exit(site):
    """A fork that returns gives no result, SIGTERM ends a fork as usual, and SystemExit is a failure."""
    site.start()

    assert site.call("forking") == -signal.SIGTERM
    assert "SystemExit: 5" in site.dead(site.enqueue("leaving")).error


@pytest.mark.parametrize("variables", [{}, {"OPENED": "1"}])
def test_async_task_that_ends_the_loop_is_a_crash(site, variables):
    """Also if that is the loop of the program's database."""
    site.start(**variables)

    assert "exited with code 1" in site.dead(site.enqueue("aleaving")).error
    assert site.call("acount", site.queue) is None


async def test_result_that_the_cluster_refuses_makes_a_dead_letter(make_cluster, tmp_path):
    """Its limit for values is lower than that for results. The worker goes on."""
    _, node = await started(make_cluster, "[limits]\nmax_value_bytes = 20000\n")
    url = f"kvorum://{node.endpoint}?timeout=60"

    def check(db):
        site = Site(runpy.run_path(str(PROGRAM), {"db": db}, "worker_tasks")["app"], url, tmp_path)
        with site.start() as worker:
            try:
                info = site.dead(site.enqueue("repeated", 30_000))
                assert (info.attempts, "TooLargeError" in info.error, site.call("repeated", 2)) == (1, True, "xx")
            finally:
                worker.kill()

    with kvorum.connect(url) as db:
        await asyncio.to_thread(check, db)


def test_child_owns_no_directory(site):
    """Not even one that nobody else has open."""
    site.start()

    assert site.call("opening", f"file:{site.folder}/other") is False


def test_logs_have_the_job_and_spans_the_trace_of_its_producer(site):
    """A child that exits sends its last spans."""
    worker = site.start(command=PATIENT, TRACED="1")
    with TracerProvider(shutdown_on_exit=False).get_tracer("test").start_as_current_span("producer") as span:
        job = site.enqueue("pid")
    job.result(WAIT_S)
    worker.terminate()

    assert worker.wait(WAIT_S) == 0
    assert f"WARNING shop [{job.id}] at work" in site.output
    assert f'"parent_id": "0x{span.get_span_context().span_id:016x}"' in site.output
    assert f'"messaging.message.id": "{job.id}"' in site.output


@pytest.mark.fresh_interpreter
def test_command_works_without_the_extra_server(site):
    """Then argparse reads the same options."""
    site.start("--max-jobs", "1", command=NO_TYPER)

    assert site.call("pid") != site.call("pid")


@pytest.mark.parametrize(
    ("arguments", "given", "code", "said"),
    [
        ("worker_tasks", None, 2, "is not MODULE:NAME"),
        ("worker_tasks.py:app", None, 2, "without .py"),
        ("absent.tasks:app", None, 2, "there is no module 'absent'"),
        ("worker_tasks:tell", None, 2, "no kvorum.Tasks named 'tell'; try worker_tasks:app"),
        ("worker_tasks:tasks", None, 2, "no kvorum.Tasks named 'tasks'; try worker_tasks:app"),
        ("broken:app", None, 1, "No module named 'absent'\nkvorum: broken:app cannot be imported"),
        ("worker_tasks:app --lease 0", None, 2, "--lease must be from 1"),
        ("worker_tasks:app --grace nan", None, 2, "--grace must be from 0"),
        ("worker_tasks:app --log-level loud", None, 2, "--log-level is one of"),
        ("worker_tasks:app --health 127.0.0.1:http", None, 2, "cannot listen there"),
        ("worker_tasks:app", "", 2, "no URL"),
        ("worker_tasks:app", "memory:", 2, "cannot share memory:"),
        ("worker_tasks:app", "file:data?exclusive=true", 2, "or an exclusive directory"),
    ],
)
def test_wrong_start_is_refused_with_its_reason(site, arguments, given, code, said):
    """Only an error of the program's own import has a traceback."""
    (site.folder / "broken.py").write_text("import absent")
    environment = site.environment | ({} if given is None else {"KVORUM_URL": given})
    ended = run([*KVORUM, "worker", *arguments.split()], env=environment, cwd=site.folder)

    assert (ended.returncode, "Traceback" in ended.stderr) == (code, code == 1)
    assert said in ended.stderr
