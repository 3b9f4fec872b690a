"""The sections of the docs that benchmarks write, and how their figures are rounded."""

from pathlib import Path

from bench.runner import Ratio


def rounded(ratio: float) -> str:
    """A ratio with one decimal, since a few short rounds support no more; a tiny one keeps its first digit."""
    return f"{ratio:.1f}" if ratio >= 0.1 else f"{ratio:.1g}"


def with_range(ratio: Ratio) -> str:
    """The range is left out if its ends round to the same figure."""
    median, lowest, highest = map(rounded, ratio)
    return median if lowest == highest else f"{median} ({lowest} to {highest})"


def marks(benchmark: str) -> tuple[str, str]:
    """The lines around a benchmark's section."""
    return f"<!-- begin: written by make {benchmark} -->", f"<!-- end: written by make {benchmark} -->"


def with_section(page: Path, benchmark: str, text: str) -> str:
    """The page, with this text between the benchmark's marks."""
    first, last = marks(benchmark)
    before, begin, rest = page.read_text(encoding="utf-8").partition(first)
    _, end, after = rest.partition(last)
    if not end:
        raise ValueError(f"{page} lacks the lines {first} and {last}")
    return f"{before}{begin}\n\n{text}\n\n{end}{after}"
