"""
The kinds of tests that can notice a bug, cheapest first.

Each layer runs in a process that has the bug, until something is noticed or its time is over. The result names the
piece of work that noticed the bug, so that it can run again without the bug and must then pass.
"""

from __future__ import annotations

import contextlib
import importlib
import io
import os
import re
import signal
import time
import traceback
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from kvorum.core.algorithms import DEFAULT
from kvorum_sim.cores import transcript
from kvorum_sim.cores.simulation import Simulation
from kvorum_sim.scenario import examine, replay_command

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_sim.seeded_bugs.mutation import Bug

ROOT: Final = Path(__file__).resolve().parents[3]
"""Root of the repository, to find transcripts and test files."""

_SCRIPTS: Final = ROOT / "service/tests/scripts"
"""A folder of transcripts per algorithm."""

CORE_SEEDS: Final = 240
STORY_SEEDS: Final = 24
FOCUSED_SEEDS: Final = 16
"""How many histories use the kinds of fault that the bug names, before the others."""

HANG_S: Final = 300.0
"""A piece of work that takes more processor seconds counts as hanging. The longest histories take about 30."""

TEXT_MAX: Final = 300


@dataclass(frozen=True, slots=True)
class Work:
    """One piece of work of a layer; ``what`` is its name there."""

    layer: str
    what: str
    seed: int = 0
    kinds: tuple[str, ...] = ()
    algorithm: str = DEFAULT


@dataclass(frozen=True, slots=True)
class Catch:
    """What was noticed, where, and how to reproduce it."""

    work: Work
    text: str
    replay: str = ""

    def as_dict(self) -> dict[str, Any]:
        """For JSON."""
        return asdict(self)


class HangError(BaseException):
    """A piece of work doesn't end. A BaseException, so that the product doesn't catch it."""


@contextlib.contextmanager
def bounded(seconds: float) -> Iterator[None]:
    """Raise `HangError` in the block after this many processor seconds."""

    def ring(*_: object) -> None:
        msg = f"does not end within {seconds:g} processor seconds"
        raise HangError(msg)

    before = signal.signal(signal.SIGVTALRM, ring)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)


def plan(bug: Bug, algorithm: str = DEFAULT) -> list[tuple[str, list[Work]]]:
    """The layers that may notice a bug in nodes with this algorithm, cheapest first, each with its work."""
    algorithm = bug.algorithm or algorithm
    layers: list[tuple[str, list[Work]]] = []
    if bug.pure:
        layers.append(("transcripts", transcripts(algorithm)))
        cores = [
            Work("cores", f"voters={voters}, churn={churn}", seed, algorithm=algorithm)
            for seed in range(CORE_SEEDS // 4)
            for voters in (3, 5)
            for churn in (True, False)
        ]
        layers.append(("cores", cores))
    focused = range(FOCUSED_SEEDS) if bug.kinds else ()
    stories = [Work("stories", "", seed, bug.kinds, algorithm) for seed in focused]
    layers.append(("stories", stories + [Work("stories", "", seed, (), algorithm) for seed in range(STORY_SEEDS)]))
    if bug.tests:
        tests = ("tests", [Work("tests", path) for path in bug.tests])
        # A bug without kinds of fault isn't expected to show in histories.
        layers.insert(len(layers) - (not bug.kinds), tests)
    return layers


def transcripts(algorithm: str = DEFAULT) -> list[Work]:
    """Every transcript of an algorithm, and those of Raft that hold for it too."""
    paths = sorted((_SCRIPTS / algorithm).glob("*.txt"))
    if algorithm != DEFAULT:
        paths += transcript.rules(_SCRIPTS)
    return [Work("transcripts", f"{path.parent.name}/{path.name}", algorithm=algorithm) for path in paths]


def look(work: Work) -> Catch | None:
    """Do one piece of work; returns what it noticed."""
    try:
        with bounded(HANG_S):
            return _LOOKS[work.layer](work)
    except HangError as error:
        return Catch(work, str(error), _replay(work))


def search(works: list[Work], budget_s: float) -> tuple[Catch | None, int]:
    """Work until something is noticed or the time is over; also returns how many pieces were done."""
    end = time.process_time() + budget_s
    for done, work in enumerate(works, 1):
        catch = look(work)
        if catch is not None:
            return catch, done
        if time.process_time() > end:
            return None, done
    return None, len(works)


def _replay(work: Work) -> str:
    if work.layer == "stories":
        return replay_command(work.seed, work.kinds, algorithm=work.algorithm)
    if work.layer == "cores":
        return (
            f"Simulation({work.seed}, {work.what}, algorithm={work.algorithm!r}).run() of kvorum_sim.cores.simulation"
        )
    if work.layer == "transcripts":
        return f"service/tests/scripts/{work.what}"
    return f"pytest service/tests/{work.what}"


def without_places(text: str) -> str:
    """The text without paths that differ between machines."""
    text = text.replace(f"{ROOT}/", "")
    return re.sub(r"/[\w./-]*pytest-of-[\w./-]*|/tmp/[\w./-]*", "<folder>", text)


def said(error: BaseException) -> str:
    """The last line of an error, and where it was raised."""
    lines = [line for line in "".join(traceback.format_exception_only(error)).splitlines() if line.strip()]
    frames = traceback.extract_tb(error.__traceback__)
    where = f"{Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else "?"
    return without_places(f"{lines[0] if lines else type(error).__name__} ({where})")[:TEXT_MAX]


def _transcript(work: Work) -> Catch | None:
    path = _SCRIPTS / work.what
    try:
        if path.parent.name != work.algorithm:
            transcript.check(path, work.algorithm)
            return None
        written, happened = transcript.run(path)
    except Exception as error:  # noqa: BLE001 - whatever it is, it is the catch
        return Catch(work, said(error), _replay(work))
    if written == happened:
        return None
    pairs = zip(written.splitlines(), happened.splitlines(), strict=False)
    line, (wrote, got) = next(
        ((at, pair) for at, pair in enumerate(pairs, 1) if pair[0] != pair[1]), (0, ("the end", "more"))
    )
    return Catch(work, f"line {line} says {wrote.strip()!r}, it was {got.strip()!r}"[:TEXT_MAX], _replay(work))


def _core(work: Work) -> Catch | None:
    voters, churn = (field.partition("=")[2] for field in work.what.split(", "))
    try:
        Simulation(work.seed, int(voters), churn=churn == "True", algorithm=work.algorithm).run()
    except HangError:
        raise
    except BaseException as error:
        if isinstance(error, (KeyboardInterrupt, SystemExit)):
            raise
        return Catch(work, said(error), _replay(work))
    return None


def _story(work: Work) -> Catch | None:
    # Only faults of clients need the client library; without it, more histories fit in the time.
    edge = None if work.kinds else False
    verdict = examine(work.seed, work.kinds or None, edge=edge, algorithm=work.algorithm)
    if verdict.verdict != "failed":
        return None
    text = " ".join(verdict.reason.partition("\n")[0].split())
    return Catch(work, without_places(text)[:TEXT_MAX], verdict.replay)


def _tests(work: Work) -> Catch | None:
    """Run a test file in this process, which has the bug."""
    pytest = importlib.import_module("pytest")

    class Listener:
        """Remembers the first failure."""

        failed = ""
        text = ""

        def pytest_runtest_logreport(self, report: Any) -> None:
            """Called by pytest after each phase of a test."""
            if report.failed and not self.failed:
                crash = getattr(report.longrepr, "reprcrash", None)
                self.failed = report.nodeid.rpartition("/")[2]
                self.text = " ".join(str(crash.message if crash else report.longrepr).split())

    listener = Listener()
    options = ["-x", "-q", "--no-header", "-p", "no:cacheprovider", "-p", "no:randomly"]
    # kvorum is a plugin of pytest, which would rewrite its assertions; here it is imported before, with the bug in it.
    options += ["-W", "ignore:Module already imported so cannot be rewritten:pytest.PytestAssertRewriteWarning"]
    before = Path.cwd()
    os.chdir(ROOT)
    try:
        with contextlib.redirect_stdout(io.StringIO()), contextlib.redirect_stderr(io.StringIO()):
            status = pytest.main([*options, f"service/tests/{work.what}"], plugins=[listener])
    finally:
        os.chdir(before)
    if status in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
        return None
    found = Work("tests", work.what)
    text = without_places(f"{listener.failed}: {listener.text}")[:TEXT_MAX]
    return Catch(found, text, _replay(work))


_LOOKS: Final = {"transcripts": _transcript, "cores": _core, "stories": _story, "tests": _tests}
