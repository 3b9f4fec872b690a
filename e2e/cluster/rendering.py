"""The chart, rendered without a cluster. Only `helm template` does that in Helm 3: even a dry install asks for one."""

from __future__ import annotations

import base64
import functools
import json
import re
from typing import TYPE_CHECKING, Any, Final

import pytest
import yaml

from cluster.commands import CommandError, run
from cluster.release import CHART, NAME

if TYPE_CHECKING:
    from pathlib import Path

needs_helm: Final = pytest.mark.needs("helm")
one_worker: Final = pytest.mark.xdist_group("chart")
"""Tests with this mark share what `template` has rendered."""

LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
NOTES: Final = json.dumps([{"notes": '{{ include "kvorum/templates/NOTES.txt" . | b64enc }}'}])
"""`helm template` prints no notes, but an extra object can include them."""


@functools.cache
def template(*values: str, chart: Path = CHART, name: str = NAME, flags: tuple[str, ...] = (), file: str = "") -> str:
    """The manifests in the namespace `data`, for values as `--set` takes them and the text of a file of values."""
    sets = [word for value in values for word in ("--set", value)]
    command = ["helm", "template", name, str(chart), "--namespace", "data", "--values", "-", *sets, *flags]
    return run(["env", "GOGC=off", *command], given=file)  # collecting garbage takes a third of Helm's time


def render(*values: str, **options: Any) -> list[dict[str, Any]]:
    """The objects of `template`."""
    return list(filter(None, yaml.load_all(template(*values, **options), LOADER)))


def objects(*values: str) -> dict[tuple[str, str], dict[str, Any]]:
    """The objects by kind and name."""
    return {(each["kind"], plain_name(each)): each for each in render(*values)}


def plain_name(made: dict[str, Any]) -> str:
    """An object's name, without the hash that the Job of a hook has at an installation."""
    is_hook = "helm.sh/hook" in made["metadata"].get("annotations", {})
    return re.sub("-[0-9a-f]{6}$", "", made["metadata"]["name"]) if is_hook else made["metadata"]["name"]


def notes(*values: str, **options: Any) -> str:
    """What `helm install` prints at its end."""
    flags = ("--set-json", f"extraObjects={NOTES}", "--show-only", "templates/extra.yaml")
    (extra,) = render(*values, flags=flags, **options)
    return base64.b64decode(extra["notes"]).decode()


def refusal(*values: str, **options: Any) -> str:
    """Helm's error, without the command line, in which the values stand too."""
    with pytest.raises(CommandError) as refused:
        template(*values, **options)
    return str(refused.value).split("` ended with 1: ", 1)[1]
