"""Images for the nodes, made by two commands that the environment may replace."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING, Final

from cluster.commands import run, say

if TYPE_CHECKING:
    from pathlib import Path

BUILD: Final = "docker build --tag {image} ."
LOAD: Final = "kind load docker-image {image}"


def build(image: str, tree: Path) -> None:
    """Build the Dockerfile of a source tree, and make the image known to the nodes."""
    for name, default, seconds in (("KVORUM_E2E_BUILD", BUILD, 1200), ("KVORUM_E2E_LOAD", LOAD, 300)):
        command = os.environ.get(name, default).format(image=image)
        say(command)
        run(shlex.split(command), timeout_s=seconds, directory=tree)
