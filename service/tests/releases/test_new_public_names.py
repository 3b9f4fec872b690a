"""A name becomes public by decision: a release promises it for good, so a page and a test must use it."""

from __future__ import annotations

import ast
import re

import pytest

from tests.releases import surface
from tests.releases.released import EARLIER, FIXTURES, ROOT
from tests.releases.write_surface import pinned


def defined_in_public_modules():
    """The client's modules outside its private rooms, and what they define at their top."""
    for path in (ROOT / "client/kvorum_client").rglob("*.py"):
        module = ".".join(path.relative_to(ROOT / "client").with_suffix("").parts).removesuffix(".__init__")
        if "._" not in module:
            yield module
            for node in ast.parse(path.read_text(encoding="utf-8")).body:
                yield from (f"{module}.{name}" for name in names_of(node) if name[0] != "_")


def names_of(node):
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return [node.name]
    if not isinstance(node, ast.Assign | ast.AnnAssign) or re.match(r"(TypeVar|ParamSpec)\(", ast.unparse(node.value)):
        return []
    targets = node.targets if isinstance(node, ast.Assign) else [node.target]
    return [each.id for target in targets for each in ast.walk(target) if isinstance(each, ast.Name)]


def released():
    names = {name.removeprefix("python ") for release in EARLIER for name in pinned(release)}
    for listing in FIXTURES.glob("*/modules.txt"):
        for module, *defined in map(str.split, listing.read_text().splitlines()):
            names |= {module, *(f"{module}.{name}" for name in defined)}
    return names


def unused(names, pages, tests):
    """A page must have the name as code, and a test must have it after a dot or an import."""
    words = {name: name.removesuffix(".__init__").rpartition(".")[2] for name in names}
    return sorted(
        name
        for name, word in words.items()
        if not (re.search(rf"[`.]{word}\b", pages) and re.search(rf"(\.|import .*\b){word}\b", tests))
    )


def test_new_public_name_is_used_by_a_page_and_a_test():
    """Otherwise give it an underscore, or put it into a private room."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]
    tests = [*ROOT.glob("client/**/test_*.py"), *ROOT.glob("service/tests/**/test_*.py")]
    today = {*surface.exported(ROOT), *defined_in_public_modules()}
    new = {name for name in today - released() if not name.endswith("__") or name.endswith("__init__")}

    assert {"kvorum.connect", "kvorum_client.recipes.taker.Taker"} <= today - new
    assert (
        unused(new, *("\n".join(each.read_text(encoding="utf-8") for each in paths) for paths in (pages, tests))) == []
    )


@pytest.mark.parametrize(
    ("page", "test", "is_used"),
    [
        ("`db.peek()`", "db.peek()", True),
        ("`peek`", "from kvorum import connect, peek", True),
        ("", "db.peek()", False),
        ("`db.peek()`", "", False),
        ("take a peek", "db.peek()", False),
        ("`db.peeked`", "db.peeked", False),
    ],
)
def test_only_code_counts_as_a_use(page, test, is_used):
    """A word in a sentence does not."""
    assert unused(["kvorum.Database.peek"], page, test) == ([] if is_used else ["kvorum.Database.peek"])
