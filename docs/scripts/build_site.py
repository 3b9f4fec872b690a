"""
Build the documentation as a site into build/site: what `make docs` calls.

The pages are written to be read in the repository as well, where they link to sources and to pages outside of docs/.
So the site is built from a copy: other pages of the repository join it, and links to anything else become plain names.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from os.path import relpath
from pathlib import Path

from command_reference import commands

ROOT = Path(__file__).resolve().parents[2]
PAGES = ROOT / "build" / "pages"
SITE = ROOT / "build" / "site"
ELSEWHERE = {
    "README.md": "start.md",
    "CHANGELOG.md": "changes.md",
    "helm/kvorum/README.md": "operations/chart.md",
    "e2e/bench/README.md": "benchmark.md",
    "CONTRIBUTING.md": "contributing.md",
    "docs/scripts/site.css": "site.css",
}
"""Files that have another place on the site than in the repository."""

NOTES = {
    ".".join(path.parent.relative_to(ROOT / part).parts): path
    for part in ("service", "client")
    for path in sorted((ROOT / part).glob("kvorum*/**/DESIGN.md"))
}
"""The design notes of each package that has some."""

GENERATED = {"Commands": ("commands.md", commands)}
"""Pages that only the site has, by their title in the table of contents: their path, and what writes them."""

ITEM = re.compile(r"^- (?:\*\*(.+?):\*\* )?(.+)", re.MULTILINE)
LINK = re.compile(r"\[([^\]\n]+)\]\(([^)#\s]*)(#[^)\s]*)?\)")
SETTINGS = """
[project]
site_name = "kvorum"
site_description = "A transactional key-value store for Kubernetes"
docs_dir = "pages"
site_dir = "site"
extra_css = ["site.css"]
nav = [NAVIGATION]

[project.theme]
font = false
features = ["navigation.tabs", "navigation.sections", "navigation.top", "search.highlight", "content.code.copy"]

[[project.theme.palette]]
media = "(prefers-color-scheme: light)"
scheme = "default"

[[project.theme.palette]]
media = "(prefers-color-scheme: dark)"
scheme = "slate"

[project.plugins.mkdocstrings.handlers.python]
paths = ["../client", "../service"]

[project.plugins.mkdocstrings.handlers.python.options]
preload_modules = ["kvorum_idl", "kvorum_client"]
filters = ["!^_"]
members_order = "source"
group_by_category = false
heading_level = 3
show_root_heading = true
show_source = false
show_attribute_values = false
separate_signature = true
show_signature_annotations = true
docstring_section_style = "list"
"""


def site_pages() -> dict[Path, Path]:
    """Every page and picture, and the style sheet: its file in the repository, and its path on the site."""
    docs = ROOT / "docs"
    files = sorted([*docs.rglob("*.md"), *docs.rglob("*.svg"), *docs.rglob("*.png")])
    pages = {path: path.relative_to(docs) for path in files}
    pages |= {ROOT / name: Path(place) for name, place in ELSEWHERE.items()}
    return pages | {path: Path(f"notes/{package}.md") for package, path in NOTES.items()}


def with_site_links(text: str, page: Path, pages: dict[Path, Path]) -> str:
    """The text of a page with its links as the site needs them; ``page`` is its file in the repository."""

    def moved(link: re.Match[str]) -> str:
        name, target, anchor = link[1], link[2], link[3] or ""
        if not target or "://" in target:
            return link[0]
        goal = (page.parent / target).resolve()
        if goal not in pages:
            return name if "`" in name or goal.name == name else f"{name} (`{goal.relative_to(ROOT)}`)"
        return f"[{name}]({relpath(pages[goal], pages[page].parent)}{anchor})"

    return LINK.sub(moved, text)


def entries(text: str, heading: str) -> list[str]:
    """
    The pages in the lists of a text, as TOML.

    Each ``heading``, such as "###", begins a section. So does a list item with a bold label.
    """
    head, *parts = text.split(f"\n{heading} ")
    found = []
    for label, item in ITEM.findall(head):
        links = [f'{{ "{title}" = "{place}" }}' for title, place, _ in LINK.findall(item)]
        found += [section(label, links)] if label else links
    return found + [section(part.splitlines()[0], entries(part, f"{heading}#")) for part in parts]


def section(title: str, members: list[str]) -> str:
    """A section of the navigation, as TOML."""
    return f'{{ "{title}" = [{", ".join(members)}] }}'


def navigation(contents: str) -> str:
    """The tabs of the site, as TOML: the contents, their parts, and the design notes."""
    notes = section("Design notes", [f'{{ "{package}" = "notes/{package}.md" }}' for package in NOTES])
    return ", ".join(['{ "Contents" = "index.md" }', *entries(contents, "##"), notes])


def main() -> int:
    """Copy, then build; a link that leads nowhere is an error."""
    for folder in (PAGES, SITE):
        shutil.rmtree(folder, ignore_errors=True)
    pages = site_pages()
    for page, place in pages.items():
        (PAGES / place).parent.mkdir(parents=True, exist_ok=True)
        if page.suffix == ".png":
            shutil.copy(page, PAGES / place)
            continue
        text = with_site_links(page.read_text(encoding="utf-8"), page, pages)
        for title, (name, _) in GENERATED.items():
            text = text.replace(f"{title} (`make docs` generates it)", f"[{title}]({relpath(name, place.parent)})")
        (PAGES / place).write_text(text, encoding="utf-8")
    for name, write in GENERATED.values():
        (PAGES / name).write_text(write(), encoding="utf-8")
    contents = (PAGES / "index.md").read_text(encoding="utf-8")
    settings = SETTINGS.replace("NAVIGATION", navigation(contents))
    (ROOT / "build" / "zensical.toml").write_text(settings, encoding="utf-8")
    built = subprocess.run(
        [sys.executable, "-m", "zensical", "build", "--strict", "--clean"], cwd=ROOT / "build", check=False
    )
    if not built.returncode:
        print(f"to read it at http://localhost:8000: python3 -m http.server --bind localhost -d {relpath(SITE)}")
    return built.returncode


if __name__ == "__main__":
    sys.exit(main())
