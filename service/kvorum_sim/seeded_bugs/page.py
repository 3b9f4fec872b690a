"""The report of ``make teeth`` as a Markdown page."""

from __future__ import annotations

from typing import Any, Final

from kvorum.core.algorithms import DEFAULT

HEAD: Final = """# Seeded bugs{where}

Written by `make teeth{options}`.
Each row is a known bug that was put into the running product, and the first test that noticed it. The numbers are
those of the catalogue of classical Raft bugs; "past" marks a bug that kvorum had.
Transcripts are the recorded protocol traces in `service/tests/scripts`; cores are
simulated nodes without a network; stories are simulated clusters (`make sim`); tests are files in
`service/tests`.

"""


def render(report: dict[str, Any]) -> str:
    """The page."""
    control, bugs, tried = report["control"], report["bugs"], report["raftos"]
    algorithm = report.get("algorithm", DEFAULT)
    where = options = ""
    if algorithm != DEFAULT:
        where, options = f" with {algorithm.capitalize()}", f' TEETH="--algorithm {algorithm} --no-raftos"'
    lines = [
        f"{report['summary']}.",
        "",
        (
            f"Commit {report['commit']}; {report['minutes']} minutes, {report['processor_minutes']} processor minutes. "
            f"The {control['checked']} tests that noticed a bug ran again without any bug: "
            f"{len(control['alarms'])} false alarms."
        ),
        "",
        "## Bugs that nothing noticed",
        "",
    ]
    survivors = [bug for bug in bugs if not bug["catches"]]
    lines += [
        f"- {bug['name']} (number {bug['number'] or 'past'}): {bug['reason'] or 'no known reason'}" for bug in survivors
    ]
    if not survivors:
        lines.append("None.")
    if algorithm == DEFAULT:
        lines += ["", "## raftos", ""]
        lines += [f"- {line}" for line in (tried["lines"] if tried else ["not tried in this run"])]
    lines += [
        "",
        "## Bugs",
        "",
        "| # | bug | what is wrong | noticed by | seed or file | message |",
        "|---|---|---|---|---|---|",
    ]
    lines += [_row(bug) for bug in bugs]
    return HEAD.format(where=where, options=options) + "\n".join(lines) + "\n"


def _row(bug: dict[str, Any]) -> str:
    past = "paxos" if bug["name"].startswith("paxos") else "past"
    cells = [str(bug["number"] or past), bug["name"], bug["text"]]
    if not bug["catches"]:
        tried = ", ".join(f"{count} {layer}" for layer, count in bug["tried"].items())
        cells += ["SURVIVED", "", bug["error"] or f"after {tried}"]
    else:
        first = bug["catches"][0]
        also = "; ".join(f"also {catch['work']['layer']}: {_place(catch['work'])}" for catch in bug["catches"][1:])
        cells += [first["work"]["layer"], _place(first["work"]), first["text"] + (f" ({also})" if also else "")]
    return "| " + " | ".join(_plain(cell) for cell in cells) + " |"


def _plain(text: str) -> str:
    """The text without Markdown markup."""
    for mark in "\\`*_[]<>|":
        text = text.replace(mark, f"\\{mark}")
    return " ".join(text.split())


def _place(work: dict[str, Any]) -> str:
    if work["layer"] in {"transcripts", "tests"}:
        return str(work["what"])
    kinds = f" ({' + '.join(work['kinds'])})" if work["kinds"] else ""
    what = f", {work['what']}" if work["what"] else ""
    return f"seed {work['seed']}{what}{kinds}"
