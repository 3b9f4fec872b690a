"""What the guides show works as it stands: every Python program in them, and what they say it prints."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

import kvorum

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.harness import Cluster

DOCS = Path(__file__).parents[3] / "docs"
PROGRAM = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LOCAL = re.compile(r"localhost(:9090)?")
PRINTS = re.compile(r"^ *print\(.*\)  # (.+)", re.MULTILINE)
"""A comment behind a print says what it prints."""
WITH_OUTPUT = re.compile(r"^```python\n(.*?)^```$(?:\n\n```text\n(.*?)^```$)?", re.MULTILINE | re.DOTALL)
"""A block of text directly below a program is all that the program prints."""
OWN_TESTS = {f"python/{page}.md" for page in ("django", "fastmcp", "langgraph", "limits", "shell", "shop")}
"""Pages without whole programs: client/frameworks and test_python_guides.py run their examples."""
GUIDES = [
    "urls-and-errors.md",
    *("client.md", "queues.md", "recipes.md", "data-modelling.md", "migrate.md"),
    *(str(page.relative_to(DOCS)) for page in sorted(DOCS.glob("python/*.md"))),
]
"""test_task_guides.py has the guides on tasks, which need workers."""


@pytest.mark.parametrize("guide", [guide for guide in GUIDES if guide not in OWN_TESTS])
async def test_programs_of_a_guide_run_as_they_stand(
    make_cluster: Callable[..., Cluster], guide: str, tmp_path: Path
) -> None:
    """Only the port is another one. They run one after the other on the same data, as a reader runs them."""
    programs = WITH_OUTPUT.findall((DOCS / guide).read_text(encoding="utf-8"))
    assert programs
    cluster = make_cluster(1)
    await cluster.serve()
    for program, output in programs:
        ended = await asyncio.to_thread(
            subprocess.run,
            [sys.executable, "-c", LOCAL.sub(cluster.nodes[0].endpoint, program)],
            cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False,
        )  # fmt: skip
        assert ended.returncode == 0, f"{program}\n{ended.stderr}"
        for line in PRINTS.findall(program):
            assert line in ended.stdout.splitlines(), program
        if output:
            assert ended.stdout == output, program


@pytest.mark.parametrize(("library", "guide"), [("redis-py", "migrate.md"), ("python-etcd3", "python/from-etcd.md")])
def test_what_stands_beside_the_calls_of_another_library_runs(library: str, guide: str) -> None:
    """Each line of its table, one after the other on the same data, with the functions that stand below."""
    _, _, section = (DOCS / guide).read_text(encoding="utf-8").partition(f"## From {library}\n")
    lines = re.findall(r"^\| .* \| `([^`|]+)` \|$", section.partition("\n## ")[0], re.MULTILINE)
    assert len(lines) > 8
    with kvorum.connect("memory:") as db:
        known: dict[str, Any] = {}
        for program in PROGRAM.findall(section):
            exec(program.replace("kvorum://localhost/app", "memory:"), known)
        known["db"] = db
        for line in lines:
            exec(line, known)
        known["changes"].close()


def test_documentation_builds_and_every_link_leads_somewhere() -> None:
    """`make docs` fails on a link to a page or a heading that does not exist."""
    built = subprocess.run(
        [sys.executable, str(DOCS / "build_site.py")], capture_output=True, text=True, timeout=240, check=False
    )

    assert built.returncode == 0, built.stdout + built.stderr
    assert (DOCS.parent / "build" / "site" / "client" / "index.html").exists()
