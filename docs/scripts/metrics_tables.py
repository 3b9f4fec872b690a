"""
Writes the tables of docs/operations/metrics.md from the declarations of the metrics: what `make metrics-docs` calls.

A declaration is a call of `Metric`, `gauge`, `counter` or `histogram` with a literal name and help. The sources are
read and not run, since no single node exports every metric. With ``--check`` nothing is written, and the exit code says
whether the page is out of date.
"""

from __future__ import annotations

import ast
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from markdown_text import as_text

from kvorum.queue_metrics.metrics import DECLARED

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/operations/metrics.md"
TABLE = re.compile(r"(<!-- metrics: ([\w ]+) \(make metrics-docs\) -->\n).*?(<!-- metrics: end -->)", re.DOTALL)
"""The first marker lists how the names in its table begin, without ``kvorum_``."""

Declaration = tuple[str, str, tuple[str, ...], str]
"""Name, type, labels and help."""


def declarations(source: str) -> Iterator[Declaration]:
    """The metrics that the functions of a module declare."""
    for function in ast.walk(ast.parse(source)):
        for call in ast.walk(function) if isinstance(function, ast.FunctionDef) else ():
            match call:
                case ast.Call(ast.Name("Metric"), [ast.Constant(str(name)), ast.Constant(str(kind)), text, samples]):
                    yield name, kind, tuple(sorted({*labels(samples, function)})), literal(text, function)
                case ast.Call(ast.Name("gauge" | "counter" | "histogram" as kind), [ast.Constant(str(name)), text, _]):
                    yield name, kind, (), literal(text, function)


def definitions(name: ast.Name, function: ast.AST) -> Iterator[ast.AST]:
    """What a function gives to a local name above the line that uses the name."""
    for node in ast.walk(function):
        match node:
            case ast.Assign([ast.Name(found)], value) if found == name.id and node.end_lineno < name.lineno:
                yield value
            case ast.FunctionDef(found) if found == name.id and node.end_lineno < name.lineno:
                yield node


def literal(text: ast.AST, function: ast.AST) -> str:
    """A string, or the string that a local name was last given."""
    return ast.literal_eval([*definitions(text, function)][-1] if isinstance(text, ast.Name) else text)


def labels(samples: ast.AST, function: ast.AST) -> Iterator[str]:
    """The keys of the dictionaries that begin the samples, which are pairs of labels and a value."""
    for node in ast.walk(samples):
        match node:
            case ast.Tuple([ast.Dict() | ast.Name() as first, _], ast.Load()):
                for found in definitions(first, function) if isinstance(first, ast.Name) else [first]:
                    yield from map(ast.literal_eval, getattr(found, "keys", ()))
            case ast.Name():
                for found in definitions(node, function):
                    yield from labels(found, function)


def with_tables(page: str, declared: set[Declaration]) -> str:
    """
    The page with each metric in the table that has the longest beginning of its name.

    Raises:
        ValueError: No table takes a metric.
    """
    rows: dict[str, list[str]] = {found[2]: [] for found in TABLE.finditer(page)}
    for name, kind, names, text in sorted(declared):
        fits = [(len(each), table) for table in rows for each in table.split() if name.startswith(f"kvorum_{each}")]
        if not fits:
            msg = f"no marker in {PAGE.name} lists the beginning of {name}"
            raise ValueError(msg)
        shown = ", ".join(f"`{each}`" for each in names)
        rows[max(fits)[1]].append(f"| `{name}` | {kind} | {shown} | {as_text(text)} |\n")
    head = "\n| name | type | labels | meaning |\n|---|---|---|---|\n"
    return TABLE.sub(lambda found: f"{found[1]}{head}{''.join(rows[found[2]])}\n{found[3]}", page)


def main(arguments: list[str]) -> int:
    """Write the page, or check whether it is up to date."""
    sources = [path.read_text(encoding="utf-8") for path in (ROOT / "service/kvorum").rglob("*.py")]
    declared = {each for source in sources if "Metric" in source for each in declarations(source)}
    page = PAGE.read_text(encoding="utf-8")
    written = with_tables(page, declared | {(name, *rest) for name, rest in DECLARED.items()})
    if arguments == ["--check"]:
        return int(written != page)
    PAGE.write_text(written, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
