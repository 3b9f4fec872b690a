"""Running the archiver of any release, and reading what a prefix gives."""

from __future__ import annotations

import contextlib
import json

from kvorum.testing import Process
from tests.support.waiting import until


@contextlib.contextmanager
def archiving(release, node, prefix, *flags):
    """The block begins once the prefix has the last write before it, and ends once it has all that was written."""
    arguments = ["archive", prefix, "--every", "1s", "--endpoints", node.endpoint, *flags]
    archiver = Process(release.program, arguments, node.folder / "archiver.out")

    def has_reported() -> bool:
        assert archiver.running, archiver.text
        window = (node.page().get("archive") or {}).get("window")
        return window and window["last"] >= written  # until then the node shows the window of the archiver before

    written = node.page()["applied_index"]
    archiver.start()
    try:
        until(has_reported, f"the archiver of {release} reports")
        yield
        archiver.terminate()
        assert archiver.wait(120) == 0, archiver.text
    finally:
        archiver.kill()


def exported(export: str) -> list[dict]:
    """The lines of an export that are keys."""
    return [line for line in map(json.loads, export.splitlines()) if "key" in line]
