"""The example of docs/thrift.md works on an open node, and on a closed one after the page's grants."""

import re
from pathlib import Path

import pytest

from kvorum.testing import LocalCluster
from tests.support.markdown import blocks, code
from tests.support.reader import reading
from tests.support.waiting import PATIENCE_S

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "thrift.md").read_text(encoding="utf-8")


@pytest.fixture
def reader(tmp_path):
    with reading(tmp_path / "the reader") as reader:
        (reader.home / "docs").symlink_to(DOCS)
        yield reader


def local_commands(node):
    return blocks(PAGE.replace("localhost:9090", node.endpoint), "console")[0]


def test_page_shows_the_example_as_it_is():
    """Only the file's docstring is left out."""
    (shown,) = code(PAGE, "py")
    assert (DOCS / "thrift/get_set.py").read_text(encoding="utf-8").partition("\n\n")[2] == shown


async def test_example_works_on_an_open_node(make_cluster, reader):
    """No grant is needed."""
    reader.follow(local_commands(await make_cluster(1).alone().serve()))


def test_refusal_of_a_closed_node_leads_to_the_grants_that_help(tmp_path, reader):
    """They are the grants that the page gives on Kubernetes."""
    with LocalCluster(tmp_path / "nodes", size=1, settings="[cluster]\nform_closed = true\n") as cluster:
        cluster.start()
        node = cluster.leader(PATIENCE_S)

        refusal = reader.type(f"! python docs/thrift/get_set.py {node.endpoint} orders/1 tea")
        assert re.search(r"--prefix PREFIX.*anonymous \(docs/thrift.md\)", refusal)

        for grant in re.findall(r"-- (kvorum grant .*)", PAGE):
            reader.type(f"{grant} --endpoints {node.endpoint}")
        reader.follow(local_commands(node))
