"""Follows the `console` blocks of a page of the manual, in the namespace of a scenario."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final

from cluster.commands import run, say
from cluster.release import ROOT
from tests.support.markdown import code
from tests.support.reader import COMMAND

COMMAND_S: Final = 330.0
"""The commands of the pages give up after five minutes."""


def kubeconfig_for(namespace: str, folder: Path) -> str:
    """A value of KUBECONFIG that makes a namespace the default."""
    # kubectl takes a context from the first file that has it, so the user's file stays as it is.
    config = json.loads(run(["kubectl", "config", "view", "--minify", "--output=json"]))
    config["contexts"][0]["context"]["namespace"] = namespace
    (folder / "context").write_text(json.dumps(config | {"clusters": [], "users": []}))
    return f"{folder / 'context'}:{os.environ.get('KUBECONFIG', Path.home() / '.kube/config')}"


def follow(text: str) -> None:
    """Run each command in the root of the repository. It must print every line that the text shows."""
    commands = COMMAND.findall("".join(code(text, "console")))
    assert commands, "the text has no commands"
    for command, shown in commands:
        printed = run(["bash", "-c", command], directory=ROOT, timeout_s=COMMAND_S)
        say(f"$ {command}\n{printed}")
        missing = set(shown.splitlines()) - {"...", *printed.splitlines()}
        assert not missing, f"`{command}` did not print {missing}"
