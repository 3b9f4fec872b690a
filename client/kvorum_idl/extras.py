"""Which libraries the extras install, and what to tell a user who lacks one."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import Final

EXTRAS: Final = {
    "cli": ("pydantic", "rich", "typer"),
    "memory": ("pydantic", "structlog", "uvloop"),
    "server": ("aiohttp", "cryptography", "prometheus_client", "pydantic", "rich", "structlog", "typer", "uvloop"),
}
"""By the names of their modules. ``server`` also installs rocksdict, where that has a wheel."""

HAS_ROCKSDICT_WHEEL: Final = sys.version_info < (3, 15)


def advice(what: str, modules: tuple[str, ...], extra: str) -> str | None:
    """One line that says which of these modules ``what`` lacks, and how to get them; None if it lacks none."""
    missing = [name for name in modules if sys.modules.get(name) is None and find_spec(name) is None]
    if "rocksdict" in missing and not HAS_ROCKSDICT_WHEEL:
        return (
            f"{what} needs Python 3.14, because rocksdict has no wheel for this one: on 3.14, run pip install "
            "'.[server]' in kvorum's source. Here you can use memory:, the fixture kvorum_db, and a kvorum:// URL"
        )
    if not missing:
        return None
    return f"{what} needs {', '.join(missing)}: in kvorum's source, run pip install '.[{extra}]'"


def advice_for_node(what: str) -> str | None:
    """The same for something that starts a server with the default engine."""
    return advice(what, (*EXTRAS["server"], "rocksdict"), "server")
