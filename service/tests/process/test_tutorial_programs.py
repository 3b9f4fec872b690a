"""The tutorial's programs as clients of a server. `make newest` runs them on a Python that can run no node."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from kvorum.testing import LocalCluster
from tests.support.markdown import blocks
from tests.support.reader import reading

TUTORIAL = Path(__file__).parents[3] / "docs/tutorial.md"
NODE_PYTHON = os.environ.get("KVORUM_TEST_NODE_PYTHON", sys.executable)


@pytest.mark.extended
def test_programs_of_the_tutorial_print_what_it_shows(tmp_path) -> None:
    """Steps 2 to 4: keys, transactions, a table, and a task in a worker."""
    text = TUTORIAL.read_text(encoding="utf-8")
    steps = text[text.index("## 2. ") : text.index("## 5. ")]
    with LocalCluster(tmp_path / "cluster", size=1) as cluster, reading(tmp_path / "reader") as reader:
        cluster.nodes[0].program = [NODE_PYTHON, "-m", "kvorum"]
        cluster.start()
        cluster.leader()

        reader.follow(*blocks(steps.replace("file:./shop-data", cluster.url)))

        assert "in stock: 3\n" in reader.printed
