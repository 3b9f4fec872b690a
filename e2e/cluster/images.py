"""Images for the nodes, made by two commands that the environment may replace."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING, Final

from cluster.commands import CommandError, Kubectl, run, say

if TYPE_CHECKING:
    from pathlib import Path

BUILD: Final = "docker build --tag {image} ."


def load_into_kind() -> str:
    """The command that loads an image into the cluster of the current context; kind calls that context `kind-NAME`."""
    context = Kubectl()("config", "current-context").strip()
    if not context.startswith("kind-"):
        text = f"the context {context} is not one of kind: set KVORUM_E2E_LOAD or KVORUM_E2E_IMAGE (e2e/README.md)"
        raise CommandError(text)
    return f"kind load docker-image --name {context.removeprefix('kind-')} {{image}}"


def build(image: str, tree: Path, *options: str) -> None:
    """Build the Dockerfile of a source tree with further options, and make the image known to the nodes."""
    load = os.environ.get("KVORUM_E2E_LOAD") or load_into_kind()
    make = " ".join([os.environ.get("KVORUM_E2E_BUILD", BUILD), *options])
    for pattern, seconds in ((make, 1200), (load, 300)):
        command = pattern.format(image=image)
        say(command)
        run(shlex.split(command), timeout_s=seconds, directory=tree)
