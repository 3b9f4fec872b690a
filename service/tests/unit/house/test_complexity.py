"""
New functions are plain: their cyclomatic complexity is at most 10.

A limit on lines alone rewards packing, so this count includes what hides in expressions. `complex_functions.txt` lists
the older functions above the limit, each with its count. A listed function may change, but its count must not rise.
"""

from __future__ import annotations

import ast
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]
PACKAGES = ("client/kvorum_client", "client/kvorum_idl", "service/kvorum", "service/kvorum_sim")
COMPLEXITY_MAX = 10
FUNCTIONS = ast.FunctionDef | ast.AsyncFunctionDef
BRANCHES = ast.If | ast.IfExp | ast.For | ast.AsyncFor | ast.While | ast.ExceptHandler


def complexity(function):
    """One, and one for each decision. An inner function counts for itself, and a flat `match` counts once."""
    count, nodes = 1, [*function.body]
    for node in nodes:
        if isinstance(node, BRANCHES | ast.Match):
            count += 1
        elif isinstance(node, ast.BoolOp):
            count += len(node.values) - 1
        elif isinstance(node, ast.comprehension):
            count += 1 + len(node.ifs)
        if not isinstance(node, FUNCTIONS | ast.Assert):
            nodes += ast.iter_child_nodes(node)
    return count


def complex_functions(path):
    """A line of the list for each. A move of the file does not change that line."""
    nodes = [ast.parse(path.read_text(encoding="utf-8"))]
    for node in nodes:
        nodes += (child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr))
        if isinstance(node, FUNCTIONS) and complexity(node) > COMPLEXITY_MAX:
            yield f"{path.name} {node.name} {complexity(node)}"


@pytest.mark.slow
def test_no_function_grows_more_complex():
    """The list follows each count downwards, so that the count cannot rise again."""
    listed = Counter(Path(__file__).with_name("complex_functions.txt").read_text().splitlines())

    found = Counter(
        line for package in PACKAGES for path in (ROOT / package).rglob("*.py") for line in complex_functions(path)
    )

    assert sorted(listed - found) == [], (
        "these counts of complex_functions.txt have changed: undo a rise, and record a fall; "
        f"above {COMPLEXITY_MAX} are now {sorted(found - listed)}"
    )
    assert sorted(found - listed) == [], f"unpack these functions, to a complexity of at most {COMPLEXITY_MAX}"


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("return a", 1),
        ("return a if b else c", 2),
        ("return a and b or c", 3),
        ("return [a for a in b if a]", 3),
        ("while a:\n  try: b()\n  except E: pass", 3),
        ("def inner(): return a or b", 1),
    ],
)
def test_complexity_counts_decisions_in_expressions_too(body, expected):
    """They are where packed code keeps its branches."""
    assert complexity(ast.parse(f"def function():\n {body}").body[0]) == expected
