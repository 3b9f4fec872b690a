"""The references that are generated from the code are current, complete, and show text as it is."""

import html
import re
from importlib import import_module
from pathlib import Path

import markdown_it
import pytest
from typer.main import get_command

from kvorum.cli.commands import app

SCRIPTS = Path(__file__).resolve().parents[4] / "docs/scripts"
MARKERS = "<!-- metrics: {} (make metrics-docs) -->\n<!-- metrics: end -->\n"


@pytest.fixture
def script(monkeypatch):
    """Imports a script of docs/scripts."""
    monkeypatch.syspath_prepend(SCRIPTS)
    return import_module


def shown(markdown):
    """The text of each cell, as a browser shows it."""
    page = markdown_it.MarkdownIt().enable("table").render(markdown)
    return [html.unescape(re.sub("<.*?>", "", cell)) for cell in re.findall("<td>(.*?)</td>", page)]


@pytest.mark.slow
def test_tables_of_metrics_are_up_to_date(script):
    """The page is what `make metrics-docs` would write."""
    assert script("metrics_tables").main(["--check"]) == 0, "run make metrics-docs"


def test_metric_goes_into_the_table_with_the_longest_beginning(script):
    """A metric that no table takes is an error, so none is left out without a sound."""
    tables = script("metrics_tables")
    source = """
def metrics(peers):
    text = "Links."
    links = [({"peer": peer, "kind": "tcp"}, 1) for peer in peers]
    yield Metric("kvorum_peer_links", "gauge", text, list(links))
"""
    declared = {*tables.declarations(source)}
    other, _, own = tables.with_tables(MARKERS.format("p") + MARKERS.format("peer_"), declared).partition("peer_ (")

    assert (shown(other), shown(own)) == ([], ["kvorum_peer_links", "gauge", "kind, peer", "Links."])
    with pytest.raises(ValueError, match="kvorum_peer_links"):
        tables.with_tables(MARKERS.format("raft_"), declared)


@pytest.mark.parametrize("text", ["<text|json>", "[a](b) [x>=1]", r"*a* _b_ __c__ \xff \*", "&amp; `a|b` ` # {: .x}"])
def test_text_stays_text_in_a_table(script, text):
    """Nothing in it becomes a tag, a link, emphasis or another cell."""
    assert shown(f"| a | b |\n|---|---|\n| {script('markdown_text').as_text(text)} | end |") == [text, "end"]


@pytest.mark.slow
def test_reference_of_commands_has_every_command_and_option(script):
    """Each command has a heading, and below it a row for each of its parameters but --help."""
    reference = script("command_reference")
    sections = dict(re.findall(r"^#+ `(kvorum.*?)`\n(.*?)(?=^#|\Z)", reference.commands(), re.MULTILINE | re.DOTALL))
    groups = get_command(app).commands
    found = {f"kvorum {name}": each for name, each in groups.items()}
    for name, group in groups.items():
        found |= {f"kvorum {name} {word}": each for word, each in getattr(group, "commands", {}).items()}

    assert {*sections} == {"kvorum", *found}
    for name, command in found.items():
        assert len(shown(sections[name].partition("| exit code")[0])) == 2 * len(command.params), name
    assert "-o, --output <text|json>" in shown(sections["kvorum get"])
    assert "| 75 |" in sections["kvorum"]
