"""
Runs a release's guides, and its tests that use only public names, against the product of a later commit.

It fails unless the tests that fail are those of differences.toml. Call it by `make old-tests`.
"""

# ruff: noqa: T201

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.releases import old_tests_plugin, public_tests
from tests.releases.released import EARLIER, HERE, ROOT, Release
from tests.releases.write_surface import pinned

PRODUCT = ("service/kvorum", "service/kvorum_sim", *(f"client/{name}" for name in public_tests.CLIENT))
"""The simulator imports the server's insides, so it must be of the same commit."""
READS_PAGES = r'\.md"|support\.(reader|markdown)'
"""Such a test runs the release's pages, which today's suites don't have."""


class Suite(NamedTuple):
    """Tests that need one environment."""

    venv: str
    folders: tuple[str, ...]
    pythonpath: str = "e2e"
    options: tuple[str, ...] = ()


SUITES = (
    Suite(".venv", ("client/tests", "service/tests/unit", "service/tests/process")),
    Suite("build/frameworks", ("client/frameworks/tests",), "build/frameworks/django/tests", ("-p", "no:django")),
    Suite("build/celery", ("client/frameworks/celery",)),
    Suite(
        "build/django", ("client/frameworks/django",), "client/frameworks/django/tests/site build/django/source/tests"
    ),
)


def unpack(commit: str, tree: Path, *paths: str) -> None:
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=tree, check=True)


def assemble(release: Release, product: str, tree: Path) -> None:
    """The release's files, with the later product in place of its own. So no process can import the release's."""
    unpack(release.commit, tree, ".", *(f":!{path}" for path in PRODUCT))
    unpack(product, tree, *PRODUCT)
    shutil.copy(old_tests_plugin.__file__, tree / "service")
    (tree / "build").mkdir()
    for name in ("build/tools", *(suite.venv for suite in SUITES)):
        (tree / name).symlink_to(ROOT / name)
    version = re.search(r'__version__ = "(.+)"', (tree / "service/kvorum/__init__.py").read_text())[1]
    for tutorial in tree.glob("docs/tutorial.md"):  # it begins with the output of `kvorum version`
        tutorial.write_text(tutorial.read_text().replace(f"\n{release}\n", f"\n{version}\n"))


def only_grown(release: str, product: str, repository: Path = ROOT) -> set[str]:
    """The test files of a commit that have lost no line since. Today's suites run all their tests."""

    def git(*arguments: str) -> list[str]:
        return subprocess.check_output(["git", *arguments], cwd=repository, text=True).splitlines()

    changes = (line.split("\t") for line in git("diff", "--numstat", "--no-renames", release, product))
    rewritten = {path for _, deleted, path in changes if deleted != "0"}
    files = {path for path in git("ls-tree", "-r", "--name-only", release) if Path(path).match("test_*.py")}
    of_pages = {line.removeprefix(f"{release}:") for line in git("grep", "-lE", READS_PAGES, release, "--", "*.py")}
    return files - rewritten - of_pages


def python_surface(release: Release) -> set[str]:
    facts = [fact for each in EARLIER[: EARLIER.index(release) + 1] for fact in pinned(each)]
    return {fact.removeprefix("python ") for fact in facts if fact.startswith("python ")}


def run(suite: Suite, tree: Path, tests: list[str]) -> None:
    """Run those of ``tests`` that belong to a suite, or the whole suite if there are no ``tests``."""
    wanted = [test for test in tests if test.startswith(suite.folders)]
    if not tests:
        wanted = [folder for folder in suite.folders if (tree / folder).exists()]
    if not wanted:
        return
    command = [ROOT / suite.venv / "bin/python", "-m", "pytest", "-p", "old_tests_plugin", *suite.options]
    command += ["-o", f"pythonpath=service client {suite.pythonpath}", "-p", "no:randomly"]
    command += ["--continue-on-collection-errors", "--quiet", "--tb=short", "--durations=10", *wanted]
    environment = os.environ | {"PYTHONPATH": f"{tree}/service{os.pathsep}{tree}/client"}
    code = subprocess.run(command, cwd=tree, env=environment, check=False).returncode
    has_nothing_to_repeat = code == pytest.ExitCode.NO_TESTS_COLLECTED and not tests
    if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) and not has_nothing_to_repeat:
        sys.exit(f"pytest ended with code {code} before it had run {' '.join(wanted)}")


def outcomes_in(tree: Path) -> dict[str, str]:
    """A test has failed if any of its steps has."""
    outcomes = {}
    for line in (tree / old_tests_plugin.OUTCOMES).read_text().splitlines():
        test, outcome = json.loads(line)
        if outcomes.get(test) != "failed":
            outcomes[test] = outcome
    return outcomes


def listed(release: Release) -> dict[str, str]:
    """The reason for each test of a release that is known to fail."""
    differences = tomllib.loads((HERE / "differences.toml").read_text()).get(release.name, [])
    return {test: difference["reason"] for difference in differences for test in difference["tests"]}


def complaints(outcomes: dict[str, str], reasons: dict[str, str], *, is_whole: bool) -> list[str]:
    """Where a run disagrees with the list of differences. A run of some tests says nothing about the others."""
    failed = {test for test, outcome in outcomes.items() if outcome == "failed"}
    expected = reasons.keys() if is_whole else reasons.keys() & outcomes.keys()
    found = [f"differs, and is not listed: {test}" for test in sorted(failed - reasons.keys())]
    found += [f"is listed, and does not differ: {test}" for test in sorted(expected - failed)]
    if set(outcomes.values()) <= {"skipped"}:
        found.append("no test has run")
    return found


def main() -> None:
    releases = {release.name: release for release in EARLIER}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", choices=releases, default=EARLIER[-1].name, help="by default the last")
    parser.add_argument("--product", default="HEAD", metavar="COMMIT", help="the commit to judge; by default HEAD")
    parser.add_argument("tests", nargs="*", help="folders, files or tests of the release, as pytest names them")
    arguments = parser.parse_args()
    release, folders = releases[arguments.release], tuple(each for suite in SUITES for each in suite.folders)
    if not all(test.startswith(folders) for test in arguments.tests):
        parser.error(f"tests must lie in {', '.join(folders)}")

    reasons = listed(release)
    with tempfile.TemporaryDirectory(prefix="kvorum-") as folder:
        tree = Path(folder).resolve()
        assemble(release, arguments.product, tree)
        plan = public_tests.left_out(tree, python_surface(release)) | {"listed": reasons}
        if not arguments.tests:
            with_differences = {test.partition("::")[0] for test in reasons}
            repeated = only_grown(release.commit, arguments.product) - with_differences
            plan["paths"] += [str(tree / file) for file in repeated]
        (tree / old_tests_plugin.PLAN).write_text(json.dumps(plan))
        (tree / old_tests_plugin.OUTCOMES).touch()
        for suite in SUITES:
            run(suite, tree, arguments.tests)
        outcomes = outcomes_in(tree)

    counts = Counter(outcomes.values())
    found = complaints(outcomes, reasons, is_whole=not arguments.tests)
    known = [f"differs as listed: {test}: {reasons[test]}" for test in reasons if outcomes.get(test) == "failed"]
    total = f"tests of {release}: {counts['passed']} pass, {counts['failed']} differ, {counts['skipped']} are skipped"
    print(*known, *found, total, sep="\n")
    sys.exit(bool(found))


if __name__ == "__main__":
    main()
