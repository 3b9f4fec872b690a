"""
Which tests of a release use only public names. Their files are read, not imported.

A test also uses what its file's helpers, fixtures and constants use, if it reaches them by their names. A
fixture's teardown and the helpers in other files don't count.
"""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

PRODUCT = re.compile(r"kvorum(_\w+)?(\.\w+)*")
CLIENT = ("kvorum_client", "kvorum_idl", "kvorum_kombu")
UNDERSCORE = re.compile(r"_[a-zA-Z]\w*")
NAMED_TUPLES = {"_asdict", "_fields", "_replace"}
GUIDES = re.compile(r"test_(manual|readme|tutorial|\w*guides)\.py")
TEST = re.compile(r"^(?:async def|def|class) ([tT]est\w*)", re.MULTILINE)
PATCHES = re.compile(r"\b(setattr|delattr|getattr|patch|patch\.object)$")


def is_public(name: str, pinned: set[str]) -> bool:
    """In the client, a dotted name without an underscore. Elsewhere, a name or module of the pinned surface."""
    if name.startswith(CLIENT):
        return "._" not in name
    return name in pinned or any(each.startswith(f"{name}.") for each in pinned)


def _imports(node: ast.AST) -> dict[str, str]:
    """The dotted names of the product that a statement imports, by their local names."""
    if isinstance(node, ast.Import):
        found = {each.asname or each.name.partition(".")[0]: each.name for each in node.names}
    elif isinstance(node, ast.ImportFrom):
        found = {each.asname or each.name: f"{node.module}.{each.name}" for each in node.names}
    else:
        found = {}
    return {local: name for local, name in found.items() if PRODUCT.fullmatch(name)}


def _is_private(node: ast.AST, pinned: set[str]) -> bool:
    """Whether it is a private import or attribute, or a call that names one in a string."""
    if isinstance(node, ast.Attribute):
        is_own = ast.unparse(node.value) in {"self", "os", "sys"} or node.attr in NAMED_TUPLES
        return bool(UNDERSCORE.fullmatch(node.attr)) and not is_own
    names = [*_imports(node).values()]
    if isinstance(node, ast.Call) and PATCHES.search(ast.unparse(node.func)):
        texts = [str(each.value) for each in node.args[:2] if isinstance(each, ast.Constant)]
        if any(map(UNDERSCORE.fullmatch, texts)):
            return True
        names = [text for text in texts if PRODUCT.fullmatch(text)]
    return not all(is_public(name, pinned) for name in names)


def _definitions(module: ast.Module) -> dict[str, list[ast.AST]]:
    """What the top of a file binds to each name."""
    found = defaultdict(list)
    for node in module.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            found[node.name].append(node)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            for each in ast.walk(node):
                if isinstance(each, ast.Name) and isinstance(each.ctx, ast.Store):
                    found[each.id].append(node)
        for local, name in _imports(node).items():
            found[local].append(ast.Import([ast.alias(name)]))
    return found


def _parts(definition: ast.AST) -> list[ast.AST]:
    """All its nodes, except the teardown of a fixture."""
    nodes = list(ast.walk(definition))
    decorators = " ".join(map(ast.unparse, getattr(definition, "decorator_list", ())))
    yields = [node.end_lineno for node in nodes if isinstance(node, ast.Yield)]
    if "fixture" in decorators and yields:
        return [node for node in nodes if getattr(node, "lineno", 0) <= max(yields)]
    return nodes


def _mentions(nodes: list[ast.AST]) -> set[str]:
    """Parameters count, because they name fixtures."""
    variables = {node.id for node in nodes if isinstance(node, ast.Name)}
    return variables | {node.arg for node in nodes if isinstance(node, ast.arg)}


def private_names(source: str, pinned: set[str]) -> set[str]:
    """The names at the top of a file, among them its tests, that use a private name."""
    private, mentions = set(), {}
    for name, definitions in _definitions(ast.parse(source)).items():
        nodes = [node for definition in definitions for node in _parts(definition)]
        mentions[name] = _mentions(nodes)
        if any(_is_private(node, pinned) for node in nodes):
            private.add(name)
    while users := {name for name, used in mentions.items() if used & private} - private:
        private |= users
    return private


def _imports_public_name(source: str, pinned: set[str]) -> bool:
    names = [name for node in ast.parse(source).body for name in _imports(node).values()]
    return any(is_public(name, pinned) for name in names)


def _of_the_server(tests: Path, pinned: set[str]) -> Iterator[Path]:
    """The files and folders in service/tests that are about the server's insides, or take too long."""
    for conftest in tests.glob("unit/*/conftest.py"):
        if private_names(conftest.read_text(), pinned):
            yield conftest.parent
    for file in tests.glob("unit/**/test_*.py"):
        if not _imports_public_name(file.read_text(), pinned):
            yield file
    for path in tests.glob("process/*"):
        if not GUIDES.fullmatch(path.name):
            yield path


def left_out(tree: Path, pinned: set[str]) -> dict:
    """The ``paths`` of a release that are not collected, and by file the ``names`` of the tests that are not run."""
    paths, names = list(_of_the_server(tree / "service/tests", pinned)), {}
    for file in (*tree.glob("client/**/test_*.py"), *tree.glob("service/tests/unit/**/test_*.py")):
        source = file.read_text()
        tests, private = set(TEST.findall(source)), private_names(source, pinned)
        names[str(file)] = sorted(tests & private)
        if tests and tests <= private:
            paths.append(file)
    return {"paths": list(map(str, paths)), "names": names}
