"""
The pytest plugin that divides the tests into three suites: short, long and extended. CI runs the first two.

A test is long if its folder or one of its markers says that it is expensive, or needs a tool. The marker `essential`
makes it short all the same; `essential(cases=2)` does so for its first two cases. The marker `extended` leaves a test
to the release check; `extended(after=2)` keeps its first two cases in CI. Every other test is short.

`dear_tests.txt` has the last word: a short test that it lists is long. Those and the short ones are the basic tests.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

LONG_FOLDERS = re.compile(r"e2e/|service/tests/(crash|process|releases|sim)/")
LONG_MARKERS = {"needs", "process", "slow"}
DEAR_FILE = Path(__file__).parents[1] / "dear_tests.txt"
DEAR = set(DEAR_FILE.read_text(encoding="utf-8").splitlines())
CHOICES = {
    "short": {"short"},
    "long": {"dear", "long"},
    "extended": {"extended"},
    "ci": {"short", "dear", "long"},
    "basic": {"short", "dear"},
    "not-basic": {"long", "extended"},
}


def pytest_addoption(parser: pytest.Parser) -> None:
    """Without the option, all suites run."""
    parser.addoption("--suite", choices=list(CHOICES), help="run only this suite; ci means short and long")


def function_of(test: str) -> str:
    """A test's name without its case and its group."""
    return re.split(r"[\[@]", test, maxsplit=1)[0]


def _name_of(path: Path, config: pytest.Config) -> str:
    return path.as_posix().removeprefix(f"{config.rootpath.as_posix()}/")


def _in_long_folder(path: Path, config: pytest.Config) -> bool:
    return bool(LONG_FOLDERS.match(_name_of(path, config)))


def _is_among_first_cases(item: pytest.Item, marker: pytest.Mark, keyword: str) -> bool:
    if marker.args or [*marker.kwargs] != [keyword] or not hasattr(item, "callspec"):
        msg = f"{item.nodeid}: write {marker.name}, or {marker.name}({keyword}=N) on a parametrized test"
        raise pytest.UsageError(msg)
    return max(item.callspec.indices.values()) < marker.kwargs[keyword]


def _is_essential(item: pytest.Item) -> bool:
    marker = item.get_closest_marker("essential")
    if marker is None or not (marker.args or marker.kwargs):
        return marker is not None
    return _is_among_first_cases(item, marker, "cases")


def _is_extended(item: pytest.Item) -> bool:
    return any(
        not (marker.args or marker.kwargs) or not _is_among_first_cases(item, marker, "after")
        for marker in item.iter_markers("extended")
    )


def _suite_of(item: pytest.Item) -> str:
    basic = "short" if DEAR.isdisjoint([function_of(item.nodeid), item.nodeid.partition("::")[0]]) else "dear"
    if _is_essential(item):
        return basic
    if _is_extended(item):
        return "extended"
    markers = {marker.name for marker in item.iter_markers()}
    return "long" if markers & LONG_MARKERS or _in_long_folder(item.path, item.config) else basic


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Every worker imports what is collected, so the short suite leaves out files and folders with no test for it."""
    suite = config.getoption("suite")
    if suite == "short" and _name_of(collection_path, config) in DEAR:
        return True
    if suite not in {"short", "basic"} or not _in_long_folder(collection_path, config):
        return None
    files = collection_path.rglob("test_*.py") if collection_path.is_dir() else [collection_path]
    return not any(b"essential" in file.read_bytes() for file in files) or None


def pytest_report_header(config: pytest.Config) -> list[str]:
    """Otherwise `make test TESTS=FILE` would leave out a file's long tests without a word."""
    is_short = config.getoption("suite") == "short"
    return ["suite: only the short tests; make test-all runs the others too"] if is_short else []


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """After the other plugins, which add markers."""
    yield
    if suite := config.getoption("suite"):
        config.hook.pytest_deselected(items=[item for item in items if _suite_of(item) not in CHOICES[suite]])
        items[:] = [item for item in items if _suite_of(item) in CHOICES[suite]]
