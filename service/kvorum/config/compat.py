"""Which release to behave like where 0.1 and later ones contradict each other."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from kvorum.config.text import clean
from kvorum.core.errors import StartupError

if TYPE_CHECKING:
    from collections.abc import Mapping

VARIABLE: Final = "KVORUM_COMPAT"


def like_first_release(environment: Mapping[str, str] = os.environ) -> bool:
    """
    Whether the behaviour of 0.1 is asked for.

    Raises:
        StartupError: The variable names no release.
    """
    said = clean(environment.get(VARIABLE, ""))
    release = said.removesuffix(".0")
    if release not in (
        "",
        "0.1",
        "0.2",
        "0.3",
        "0.4",
        "0.5",
        "0.6",
        "0.7",
        "0.8",
        "0.9",
        "0.10",
        "0.11",
        "0.12",
        "0.13",
    ):
        msg = f"{VARIABLE} is {said!r}; set it to 0.1 for the behaviour of that release, or unset it"
        raise StartupError(msg)
    return release == "0.1"
