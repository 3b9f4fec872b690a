"""The report of `make programs` as a section of docs/performance.md and a picture."""

from __future__ import annotations

import math
import statistics
from typing import TYPE_CHECKING, Any, Final

from bench.pages import rounded, with_range, with_section
from bench.programs.load import CALLS, OVERWRITES, OVERWRITTEN_KEYS
from bench.runner import Ratio

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

Report = dict[str, Any]
Row = dict[str, Any]
"""A call, a number of programs, and the runs of each store; kvorum's come first."""

NAMES: Final = {"kvorum": "kvorum", "etcd": "etcd", "redis": "Redis", "file": "`file:`", "diskcache": "diskcache"}
RIVALS: Final = ("etcd", "redis", "diskcache")
PICTURE: Final = "programs.svg"
FURTHER: Final = {
    "leader_reads": "With `consistency=leader`, a get asks no quorum, as with Redis. No mean counts it:",
    "shared_file": "Four programs share one `file:` directory, or one diskcache:",
    "overwritten": f"Scans of 100 keys among {OVERWRITTEN_KEYS:,} that were just overwritten {OVERWRITES} times:",
    "slow_syncs": "Every sync takes a millisecond longer, which is nearer to a cloud's volume:",
}
"""The tables that count in no mean, by their names in the report."""


def _median(row: Row, store: str, figure: str) -> float:
    return statistics.median(run[figure] for run in row["runs"][store])


def _spread(row: Row, rival: str) -> Ratio:
    sides = next(iter(row["runs"].values())), row["runs"][rival]
    return Ratio.of(*([run["rate"] for run in runs] for runs in sides))


def _ratio(row: Row, rival: str) -> float:
    return _spread(row, rival).median


def _rows(report: Report, store: str) -> list[Row]:
    return [row for row in report["rows"] if store in row["runs"]]


def _mean(report: Report, rival: str) -> float:
    return statistics.geometric_mean(_ratio(row, rival) for row in _rows(report, rival))


def _two_digits(figure: float) -> str:
    """A rate or a time with two significant digits."""
    digits = float(f"{figure:.2g}")
    return f"{digits:,.0f}"


def line(row: Row) -> str:
    """One row for the terminal."""
    ours, *rivals = row["runs"]
    ratios = "".join(f"  / {rival} {_spread(row, rival)}" for rival in rivals)
    return f"{ours:7}{row['programs']:2} × {row['call']:10}{_median(row, ours, 'rate'):8,.0f}/s{ratios}"


def _table(head: list[str], body: list[list[str]]) -> str:
    first, *others = (f"| {' | '.join(cells)} |" for cells in (head, *body))
    return "\n".join([first, "|" + "---|" * len(head), *others])


def _rates(rows: list[Row], report: Report | None = None) -> str:
    """With a report, its means are the last line."""
    ours, *rivals = stores = list(rows[0]["runs"])
    head = ["call", "programs", *(f"{NAMES[store]}, per second" for store in stores)]
    body = [
        [row["call"], str(row["programs"])]
        + [_two_digits(_median(row, store, "rate")) for store in stores]
        + [with_range(_spread(row, rival)) for rival in rivals]
        for row in rows
    ]
    if report:
        means = (f"**{rounded(_mean(report, rival))}**" for rival in rivals)
        body.append(["geometric mean", "", *[""] * len(stores), *means])
    return _table(head + [f"{NAMES[ours]} / {NAMES[rival]}" for rival in rivals], body)


def _costs(rows: list[Row]) -> str:
    places = (("client_us", "client"), ("nodes_us", "nodes"))
    columns = [(store, figure, place) for figure, place in places for store in rows[0]["runs"]]
    body = [[row["call"], *(_two_digits(_median(row, store, figure)) for store, figure, _ in columns)] for row in rows]
    return _table(["call", *(f"{NAMES[store]}, {place}" for store, _, place in columns)], body)


def _further(report: Report) -> Iterator[str]:
    for name, title in FURTHER.items():
        if report.get(name):
            yield title
            for ours in ("kvorum", "file"):
                if rows := [row for row in report[name] if ours in row["runs"]]:
                    yield _rates(rows)


def _published(report: Report) -> str:
    """The figures that count in a mean, and the memory, as Markdown."""
    versions = ", ".join(f"{name} {version}" for name, version in report["versions"].items())
    parts = [
        (
            f"Restarted stores with {report['keys']:,} keys; medians of {report['rounds']} alternating runs of "
            f"{report['seconds']:g} s. {versions}. Servers and programs shared {report['cores']} cores "
            f"({report['cpu']}) and {report['memory_gib']:.0f} GiB; an fsync took {report['fsync_ms']:.2f} ms, and "
            f"other programs used {report['load']['during']:.2f} cores."
        ),
        "A ratio is the median of the rounds' ratios, and not the quotient of the two rates beside it.",
    ]
    parts += [_rates(rows, report) for ours in ("kvorum", "file") if (rows := _rows(report, ours))]
    if report["memory_mib"]:
        sizes = ", ".join(f"{NAMES[store]} {mib:,.0f} MiB" for store, mib in report["memory_mib"].items())
        parts.append(f"Resident memory of the largest node after the run: {sizes}.")
    return "\n\n".join(parts)


def section(report: Report) -> str:
    """All figures as Markdown."""
    parts = [_published(report)]
    if alone := [row for row in _rows(report, "kvorum") if row["programs"] == 1]:
        parts += ["CPU time for one call of one program, in µs, in its client and in all three nodes:", _costs(alone)]
    parts += _further(report)
    return "\n\n".join(parts)


# The picture has a background of its own, as a page may be dark on a system that is light.
_STYLE: Final = """<style>
svg{--paper:#fff;--ink:#1f2328;--grid:#d1d9e0;--one:#0969da;--many:#bc4c00}
@media (prefers-color-scheme:dark){svg{--paper:#151b23;--ink:#e6edf3;--grid:#3d444d;--one:#4493f8;--many:#f0883e}}
text{font:12px system-ui,sans-serif;fill:#1f2328;fill:var(--ink)}
.title{font-size:14px;font-weight:600}.value{font-size:11px}
.paper{fill:#fff;fill:var(--paper)}
.grid{stroke:#d1d9e0;stroke:var(--grid)}.par{stroke:#1f2328;stroke:var(--ink)}
.one{fill:#0969da;fill:var(--one)}.many{fill:#bc4c00;fill:var(--many)}
</style>"""
_LEFT, _TOP, _PANEL, _STEP, _BAR = 80, 84, 260, 34, 12
_BOTTOM: Final = _TOP + _STEP * len(CALLS)


def _text(x: float, y: float, text: str, anchor: str = "start", kind: str = "label") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" class="{kind}">{text}</text>'


def _bar(x: float, y: float, width: float, programs: int) -> str:
    kind = "one" if programs == 1 else "many"
    return f'<rect x="{x:.1f}" y="{y:.0f}" width="{max(width, 1):.1f}" height="{_BAR}" class="{kind}"/>'


def _panel(report: Report, rival: str, left: int, doublings: range) -> Iterator[str]:
    """Bars from 1 to each ratio, on a logarithmic scale."""

    def x_of(ratio: float) -> float:
        return left + 36 + (math.log2(ratio) - doublings[0]) / (len(doublings) - 1) * (_PANEL - 72)

    title = f"{'file:' if rival == 'diskcache' else 'kvorum'} / {NAMES[rival]}, mean {rounded(_mean(report, rival))}"
    yield _text(left + _PANEL / 2, _TOP - 14, title, "middle", "title")
    for doubling in doublings:
        x = x_of(2**doubling)
        yield f'<path d="M{x:.1f} {_TOP - 4}V{_BOTTOM}" class="{"grid" if doubling else "par"}"/>'
        if len(doublings) < 9 or doubling % 2 == 0:
            yield _text(x, _BOTTOM + 16, str(2**doubling) if doubling >= 0 else f"1/{2**-doubling}", "middle")
    for row in _rows(report, rival):
        ratio = _ratio(row, rival)
        y = _TOP + _STEP * CALLS.index(row["call"]) + (2 if row["programs"] == 1 else 3 + _BAR)
        start, end = sorted((x_of(1), x_of(ratio)))
        yield _bar(start, y, end - start, row["programs"])
        x, anchor = (end + 4, "start") if ratio >= 1 else (start - 4, "end")
        yield _text(x, y + 10, rounded(ratio), anchor, "value")


def picture(report: Report) -> str:
    """The ratios as SVG."""
    logs = [math.log2(_ratio(row, rival)) for rival in RIVALS for row in _rows(report, rival)]
    doublings = range(math.floor(min(-1, *logs)), math.ceil(max(1, *logs)) + 1)
    width, height = _LEFT + _PANEL * len(RIVALS), _BOTTOM + 30
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">',
        _STYLE,
        f'<rect width="{width}" height="{height}" rx="6" class="paper"/>',
        _text(16, 28, "Calls per second, as a ratio. To the right of 1, kvorum is faster.", kind="title"),
    ]
    for place, programs in enumerate(sorted({row["programs"] for row in report["rows"]})):
        x = width - 220 + 105 * place
        parts += [_bar(x, 18, _BAR, programs), _text(x + 18, 28, f"{programs} program{'s' * (programs > 1)}")]
    parts += [_text(16, _TOP + _STEP * place + 18, call) for place, call in enumerate(CALLS)]
    for place, rival in enumerate(RIVALS):
        parts += _panel(report, rival, _LEFT + _PANEL * place, doublings)
    return "\n".join([*parts, "</svg>\n"])


def publish(report: Report, root: Path) -> None:
    """Replace the marked section and the picture; nothing if a mark or a row is missing."""
    if [len(_rows(report, rival)) // len(CALLS) for rival in RIVALS] != [2, 2, 1]:
        raise ValueError("only a run with all calls, stores and numbers of programs can be published")
    page = root / "docs/performance.md"
    figures = f"![The ratios of the tables below, as bars]({PICTURE})\n\n{_published(report)}"
    text = with_section(page, "programs", figures)
    page.with_name(PICTURE).write_text(picture(report), encoding="utf-8")
    page.write_text(text, encoding="utf-8")
