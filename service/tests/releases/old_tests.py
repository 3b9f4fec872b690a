"""Runs the guides of the previous release against the commit HEAD. Call it by `make old-tests`."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.releases.released import PREVIOUS, ROOT, TODAY

PAGES = ("README.md", "docs")


class Suite(NamedTuple):
    """Tests that follow guides, and need one environment."""

    venv: str
    files: tuple[str, ...]
    options: tuple[str, ...] = ()


SUITES = (
    Suite(".venv", ("service/tests/process/test_manual.py", "service/tests/process/test_thrift_page.py")),
    Suite(
        "build/frameworks",
        tuple(f"client/frameworks/tests/test_{name}_page.py" for name in ("flask_fastapi", "frameworks", "hooks")),
        ("-p", "no:django", "-o", "pythonpath=service client build/frameworks/django/tests"),
    ),
    Suite(
        "build/oldest",  # has Django 5.2
        ("client/frameworks/tests/test_django_5_page.py",),
        ("-o", "pythonpath=service client build/oldest/django/tests"),
    ),
    Suite(
        "build/celery",
        (
            "client/frameworks/celery/tests/test_celery_page.py",
            "client/frameworks/celery/tests/test_switch_redis_off.py",
        ),
    ),
)

LEFT_OUT = (
    # It builds the site, and follows no guide.
    "service/tests/process/test_manual.py::test_documentation_builds_and_every_link_leads_somewhere",
)
"""A guide may stand here only with the upgrade step that breaks it. Empty that part of the list at each release."""


def unpack(commit: str, tree: Path, *paths: str) -> None:
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=True)
    subprocess.run(["tar", "-x"], input=archive.stdout, cwd=tree, check=True)


def assemble(tree: Path) -> None:
    """The files of HEAD, with the release's pages and with the tests that follow them."""
    unpack("HEAD", tree, ".", *(f":!{path}" for path in PAGES))
    unpack(PREVIOUS.commit, tree, *PAGES, *(file for suite in SUITES for file in suite.files))
    (tree / "build").mkdir()
    for name in ("build/tools", *(suite.venv for suite in SUITES)):
        (tree / name).symlink_to(ROOT / name)
    tutorial = tree / "docs/tutorial.md"  # it begins with the output of `kvorum version`
    tutorial.write_text(tutorial.read_text().replace(f"\n{PREVIOUS}\n", f"\n{TODAY}\n"))


def run(suite: Suite, tree: Path, tests: list[str]) -> int:
    """Returns pytest's exit code."""
    command = [ROOT / suite.venv / "bin/python", "-m", "pytest", "-p", "no:randomly", *suite.options, *tests]
    command += [f"--deselect={test}" for test in LEFT_OUT]
    environment = os.environ | {"PYTHONPATH": f"{tree}/service{os.pathsep}{tree}/client"}
    return subprocess.run(command, cwd=tree, env=environment, check=False).returncode


def main(*wanted: str) -> None:
    """``wanted`` are files of the suites, or tests in them; by default all."""
    files = tuple(file for suite in SUITES for file in suite.files)
    if not all(test.startswith(files) for test in wanted):
        sys.exit(f"tests must lie in {', '.join(files)}")
    with tempfile.TemporaryDirectory(prefix="kvorum-") as folder:
        tree = Path(folder).resolve()
        assemble(tree)
        chosen = {suite: [test for test in wanted or files if test.startswith(suite.files)] for suite in SUITES}
        sys.exit(max(run(suite, tree, tests) for suite, tests in chosen.items() if tests))


if __name__ == "__main__":
    main(*sys.argv[1:])
