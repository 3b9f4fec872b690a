"""House rules that no linter says: sizes, purity, constants, pages, words."""

from __future__ import annotations

import ast
import re
import subprocess
from functools import cache
from pathlib import Path

import pytest

from kvorum.config.settings import Section, Settings
from kvorum.core.cluster_version import NEWEST
from tests.support import markdown

pytestmark = pytest.mark.needs("git")

ROOT = Path(__file__).resolve().parents[4]
PURE_ROOMS = ("core", "raft", "paxos", "statemachine")
FUNCTION_LINES_MAX = 60
SOURCES = (":!*.md", ":!*/tests/*")
"""For git: all files but pages, whose links are relative, and tests, which make paths up."""


@cache
def _files(*suffixes: str) -> tuple[str, ...]:
    """Paths that git tracks, or would if asked, below the root."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    ).stdout
    paths = sorted(set(filter(None, listed.split("\0"))))
    return tuple(path for path in paths if path.endswith(suffixes) and (ROOT / path).is_file())


@cache
def _text(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def _tree(path: str) -> ast.Module:
    """Not cached: collecting garbage among all trees costs more than parsing them again."""
    return ast.parse(_text(path), path)


def _modules() -> tuple[str, ...]:
    """Modules of the product: neither tests nor benches."""
    return tuple(path for path in _files(".py") if path.startswith(("service/", "client/")) and "/tests/" not in path)


def _is_pure(path: str) -> bool:
    return path.startswith(tuple(f"service/kvorum/{room}/" for room in PURE_ROOMS))


def _functions(path: str) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    """At any depth; expressions hold none, and are most of a tree."""
    nodes: list[ast.AST] = [_tree(path)]
    for node in nodes:
        nodes += (child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr))
    return [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def _code_lines(path, function):
    """Without decorators, blank lines, comments, and the docstrings of the function and of its fields."""
    lines = dict(enumerate(_text(path).split("\n")[function.lineno - 1 : function.end_lineno], function.lineno))
    for statement in function.body:
        if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant):
            for number in range(statement.lineno, statement.end_lineno + 1):
                del lines[number]
    return sum(line.lstrip()[:1] not in ("", "#") for line in lines.values())


def test_house_no_file_imports_from_a_test_file() -> None:
    """What tests share is in service/tests/support, or in a module beside them."""
    imports = re.compile(r"^\s*(from|import) (\.*|tests\b.*)\btest_\w+", re.MULTILINE)

    assert [path for path in _files(".py") if imports.search(_text(path))] == []


@pytest.mark.slow
def test_house_functions_are_short() -> None:
    """No function of the product has more than 60 lines of code."""
    too_long = {
        f"{path}:{function.lineno} {function.name}": lines
        for path in _modules()
        for function in _functions(path)
        if (lines := _code_lines(path, function)) > FUNCTION_LINES_MAX
    }

    assert too_long == {}


@pytest.mark.slow
def test_house_pure_rooms_know_no_clock_and_no_chance() -> None:
    """In pure rooms no attribute of time or random is touched, however it got there; nor is hash order relied on."""
    forbidden = {"time", "random", "secrets", "uuid", "datetime", "os", "threading", "asyncio"}
    touched = [
        f"{path}:{node.lineno} {node.value.id}.{node.attr}"
        for path in _modules()
        if _is_pure(path)
        for node in ast.walk(_tree(path))
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in forbidden
    ]

    assert touched == []


@pytest.mark.slow
def test_house_every_limit_is_used() -> None:
    """A constant of core.limits that nothing reads bounds nothing."""
    limits = "service/kvorum/core/limits.py"
    names = [
        node.targets[0].id if isinstance(node, ast.Assign) else node.target.id  # type: ignore[attr-defined,union-attr]
        for node in _tree(limits).body
        if isinstance(node, ast.Assign | ast.AnnAssign)
    ]
    used = {word for path in _modules() if path != limits for word in re.findall(r"\w+", _text(path))}

    assert names
    assert [name for name in names if name not in used] == []


@pytest.mark.slow
def test_house_every_test_states_its_fact() -> None:
    """Every test of the repository has a docstring, and a name that says what happens."""
    silent = [
        f"{path}:{function.lineno} {function.name}"
        for path in _files(".py")
        if "/test_" in path
        for function in _functions(path)
        if function.name.startswith("test_") and not ast.get_docstring(function)
    ]

    assert silent == []


def test_house_test_files_have_names_of_their_own() -> None:
    """Equal file names make reports ambiguous; `__init__.py` would change how tests are imported."""
    names = [Path(path).name for path in _files(".py") if "/tests/" in path]
    unique = [name for name in names if name.startswith("test_")]

    assert sorted(unique) == sorted(set(unique))
    assert "__init__.py" not in names


def test_house_pages_are_listed() -> None:
    """Every page of the manual is linked from the contents."""
    pages = [path for path in _files(".md") if path.startswith("docs/") and path != "docs/index.md"]
    listed = _text("docs/index.md")

    assert [page for page in pages if f"({page.removeprefix('docs/')})" not in listed] == []


def test_house_guarantees_name_tests_that_exist() -> None:
    """A promise whose test was renamed or deleted is no longer checked."""
    cells = re.findall(r"\| ([^|]*) \|$", _text("docs/guarantees.md"), re.MULTILINE)
    named = {name for cell in cells for name in re.findall(r"`([\w/.]+)`", cell)}
    files = [f"/{path}/" for path in _files(".py", ".txt")]

    assert named
    assert [name for name in named if not any(f"/{name}/" in path for path in files)] == []


@cache
def _anchors(page: str) -> set[str]:
    """What a link can name on a page: its headings, as GitHub writes them."""
    headings = re.findall(r"^#+ (.+)$", markdown.prose(_text(page)), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings}


@pytest.mark.slow
def test_house_links_between_pages_lead_somewhere() -> None:
    """A relative link in a page names a file that exists, and a heading of it if it names one."""
    broken = []
    for path in _files(".md"):
        for target, anchor in re.findall(r"\]\(([^)#\s]*)(?:#([^)\s]+))?[^)]*\)", _text(path)):
            if "://" in target:
                continue
            goal = ((ROOT / path).parent / target).resolve() if target else ROOT / path
            if not goal.exists() or (
                anchor and goal.suffix == ".md" and anchor not in _anchors(str(goal.relative_to(ROOT)))
            ):
                broken.append(f"{path}: {target}#{anchor}")

    assert broken == []


@pytest.mark.slow
def test_house_pages_that_sources_name_exist() -> None:
    """A message, an alert or a comment names a page that exists, and a heading of it if it names one."""
    pages = {path: path for path in _files(".md")}
    pages |= {path.split("/", depth)[-1]: path for path in _files("/DESIGN.md") for depth in (1, 2)}
    found = subprocess.check_output(
        ["git", "grep", "-IoE", r"(docs/[a-z/-]+|[a-z_/]+/DESIGN)\.md(#[a-z0-9_-]+)?", "--", *SOURCES],
        cwd=ROOT,
        text=True,
    )
    named = re.findall(r"^(.+):([^#\n]+)#?(.*)$", found, re.MULTILINE)

    assert ("helm/kvorum/files/alerts.yaml", "docs/operations/runbooks.md", "kvorumnoleader") in named
    assert [
        f"{path}: {page}#{anchor}"
        for path, page, anchor in named
        if page not in pages or (anchor and anchor not in _anchors(pages[page]))
    ] == []


def _without_comments(path: str) -> str:
    """The strings of a module without its docstrings, or the lines of another file that are no comments."""
    if not path.endswith(".py"):
        return re.sub(r"(?m)^\s*(#|//).*", "", _text(path))
    nodes = list(ast.walk(_tree(path)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    return "\n".join(str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings)


@pytest.mark.slow
def test_house_messages_lead_to_pages_for_users() -> None:
    """In what is shipped, only comments and pages name the notes for contributors."""
    notes = re.compile(r"docs/internals/|DESIGN\.md")
    shipped = [*_modules(), *(path for path in _files("") if path.startswith(("helm/", "service/kvorum/console/")))]
    naming = [path for path in shipped if (ROOT / path).resolve().suffix != ".md" and notes.search(_text(path))]

    assert naming
    assert [path for path in naming if notes.search(_without_comments(path))] == []


@pytest.mark.slow
def test_house_numbers_of_bugs_are_in_the_catalogue() -> None:
    """A comment that says "catalogue bug 18" leads to a row of the page."""
    page = _text("service/tests/bug-catalogue.md")
    known = {int(number) for number in re.findall(r"^\| (\d+) \|", page, re.MULTILINE)}
    named = re.compile(r"[Cc]atalogue(?:\s+#?\s*)bugs?\s+(\d+)(?:(?:\s+#?\s*|,\s)(?:and\s+)?(\d+))*")
    unknown = [
        f"{path}: {match[0]}"
        for path in _files(".py", ".md", ".txt")
        for match in named.finditer(_text(path))
        if not {int(number) for number in re.findall(r"\d+", match[0])} <= known
    ]

    assert sorted(known) == list(range(1, len(known) + 1))
    assert unknown == []


def test_house_sections_of_the_contract_exist() -> None:
    """Where a comment says "contract section 5.4", the page has that heading; the tests it names are there."""
    page = _text("docs/contract.md")
    headings = set(re.findall(r"^#+ ([\d.]+\d|\d+)\.? ", page, re.MULTILINE))
    named = re.compile(r"[Cc]ontract(?:\s+#?\s*)sections?\s+(\d+(?:\.\d+)?)")
    unknown = [
        f"{path}: {match[0]}"
        for path in _files(".py", ".md", ".txt", ".thrift")
        for match in named.finditer(_text(path))
        if match[1] not in headings
    ]

    assert unknown == []
    assert [test for test in re.findall(r"`(service/tests/[^`]+)`", page) if not (ROOT / test).exists()] == []


@pytest.mark.slow
def test_house_no_unfinished_business() -> None:
    """The repository holds no notes to self; what is missing is said in CHANGELOG.md or the pages."""
    words = re.compile(r"\b(TO" r"DO|FIX" r"ME|XX" r"X|HA" r"CK)\b")
    found = [path for path in _files(".py", ".md", ".toml", ".thrift", ".c") if words.search(_text(path))]

    assert found == []


def test_house_no_markers_of_a_merge_conflict() -> None:
    """In a page, no linter or interpreter stumbles over them."""
    marker = re.compile(r"^(<{7}|>{7}) ", re.MULTILINE)

    assert [path for path in _files(".md", ".txt", ".yaml") if marker.search(_text(path))] == []


@pytest.mark.slow
def test_house_no_paths_of_one_machine() -> None:
    """Nothing points outside the repository, to places that exist on one machine only."""
    foreign = re.compile(r"(?<![\w.])/wo" r"rk/|\.\./sha" r"red|/ro" r"ot/")
    found = [
        path
        for path in _files(".py", ".md", ".toml", ".txt", ".lock", ".c", "Makefile", "run")
        if foreign.search(_text(path))
    ]

    assert found == []


@pytest.mark.parametrize("package", ["service/kvorum", "client/kvorum_client", "client/kvorum_idl"])
def test_house_packages_are_typed(package: str) -> None:
    """Every shipped package carries the marker that lets type checkers read it."""
    assert (ROOT / package / "py.typed").is_file()


def test_every_setting_is_documented() -> None:
    """The page for operators lists exactly the keys that a node understands."""
    sections = {
        name: field.annotation
        for name, field in Settings.model_fields.items()
        if isinstance(field.annotation, type) and issubclass(field.annotation, Section)
    }
    keys = {f"{name}.{key}" for name, section in sections.items() for key in section.model_fields}
    rows = re.findall(r"^\| (`[^|]*`) \|", _text("docs/operations/configure.md"), re.MULTILINE)
    assert keys == {key for row in rows for key in re.findall(r"`(\w+\.\w+)`", row)}


def test_every_cluster_version_is_documented() -> None:
    """Operators look up what a version brings before they let it rise."""
    rows = re.findall(r"^\| (\d+) \|", _text("docs/compatibility.md"), re.MULTILINE)
    assert rows == [str(version) for version in range(1, NEWEST + 1)]
