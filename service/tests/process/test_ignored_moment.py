"""A node warns if it has data, and so ignores the moment that it is told to restore."""

import pytest

import kvorum as library
from kvorum.config.moment import show_time
from kvorum.testing import Process
from kvorum.testing.process import wait_for
from tests.support.fork_server import KVORUM
from tests.support.harness import says


@pytest.mark.extended
@pytest.mark.parametrize("setting", ["at", "at_version"])
async def test_only_a_moment_that_was_not_restored_is_warned_of(make_cluster, tmp_path, setting):
    """The operator restores, and then asks for another moment without moving the data away."""
    old, prefix = await make_cluster(nodes=1).alone().serve(), f"{tmp_path}/backups/"
    archiver = Process(KVORUM, ["archive", prefix, "--every", "1s", "--endpoints", old.endpoint], tmp_path / "out")

    def window():
        return (old.page().get("archive") or {}).get("window")

    archiver.start()
    try:
        first = wait_for(window, "archive", [old, archiver], 120)
        with library.connect(f"kvorum://{old.endpoint}?timeout=60") as db:
            db.set("key", 1)
        wait_for(lambda: window()["last"] > first["last"], "later piece", [old, archiver], 120)
    finally:
        archiver.kill()
    good, other = (
        f'"{show_time(each["until_ms"])}"' if setting == "at" else each["last"] for each in (window(), first)
    )

    new = make_cluster(1, f'[restore]\nfrom = "{prefix}"\n{setting} = {good}').alone()
    node = await new.serve()
    await says(node, "as the new cluster")
    node.stop()
    await new.serve()
    node.stop()
    assert "is ignored" not in node.text

    new.config.write_text(new.config.read_text().replace(f"{setting} = {good}", f"{setting} = {other}"))
    await new.serve()
    await says(node, "is ignored, and nothing is restored")
