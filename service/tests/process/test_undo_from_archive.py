"""A mistake is undone from a real archive (docs/operations/undo.md)."""

import re
import shlex
from pathlib import Path

import kvorum as library
from kvorum.testing import Process
from kvorum.testing.process import wait_for
from tests.support import markdown
from tests.support.fork_server import KVORUM
from tests.support.harness import kvorum, says

PAGE = Path(__file__).parents[3] / "docs/operations/undo.md"


async def test_one_application_gets_its_keys_back_as_the_page_says(make_cluster, tmp_path):
    """The other one keeps what it wrote since. A node that is to restore a moment outside forms no cluster."""
    cluster, prefix = make_cluster(nodes=1).alone(), f"{tmp_path}/backups/"
    node = await cluster.serve()
    archiver = Process(KVORUM, ["archive", prefix, "--every", "1s", "--endpoints", node.endpoint], tmp_path / "out")

    def run(line):
        line = line.replace("backups/", prefix).replace("//host", f"//{node.endpoint}")
        ended = kvorum(*shlex.split(line.replace("shop.jsonl", f"{tmp_path}/shop.jsonl"))[1:])
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    find, export, put_back = markdown.code(PAGE.read_text(), "sh")[:3]
    with library.connect(f"kvorum://{node.endpoint}?timeout=60") as root:
        shop, other = root / "shop", root / "other"
        archiver.start()
        try:
            wait_for(lambda: (node.page().get("archive") or {}).get("window"), "archive", [node, archiver], 120)
            shop.set("price", 7)
            shop.set(("session", "ana"), ["tea"], ttl=1000)
            shop.clear()
            other.set("since", 1)
            assert archiver.stop(120) == 0, archiver.text
        finally:
            archiver.kill()
        listed = run(find)
        assert "    set\tprice\t7\n" in listed
        assert listed.endswith("    delete\tprice\n    delete\t('session', 'ana')\n")
        [before] = re.findall(r"2 delete; before: (.*)", listed)
        run(re.sub(r"--at-version \d+", before, export))
        run(put_back)
        assert (dict(shop.items()), other.get("since")) == ({"price": 7, ("session", "ana"): ["tea"]}, 1)
        assert 400 < shop.ttl(("session", "ana")) <= 1001

    new = make_cluster(1, f'[restore]\nfrom = "{prefix}"\nat = "2001-01-01 00:00 +01:00"')
    new.start()
    await says(new.nodes[0], "2000-12-31T23:00:00.000Z is not in the archive")
    assert new.nodes[0].page()["membership"] == "unborn"
