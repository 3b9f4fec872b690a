"""
Says in a file how the archiver stands, for the probes of its pod.

A probe runs ``python -m kvorum.archiver.health ready`` or ``alive``. Probes are frequent, so this imports little.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvorum.backup.links import file_behind

if TYPE_CHECKING:
    from kvorum.archiver.copier import Copier

VARIABLE: Final = "KVORUM_HEALTH_FILE"
SLOW_S: Final = 60.0
"""An archiver is not ready once a round has stored nothing for so long."""
HUNG_S: Final = 1800.0
"""After so long it is not alive either. Every request to a node or a store gives up sooner."""
SILENT_S: Final = 60.0
"""A file that is so old was left by a process that has ended or hangs."""


class Health:
    """An outage of the nodes or the store makes the archiver unready. It stays alive: a restart would not help."""

    def __init__(self, path: Path | None) -> None:
        """Raises OSError if the file cannot be written."""
        self._path = path and file_behind(path)
        self._busy_since: float | None = None
        self._failure: str | None = "the archiver has stored nothing yet"
        self._stored: object = None
        self._stored_at = monotonic()
        self._write(0.0)

    def round(self, copier: Copier) -> None:
        """Run a round of the copier, and note its outcome."""
        self._busy_since = monotonic()
        copier.round()
        self._busy_since, self._failure = None, copier.failure

    def publish(self, copier: Copier) -> None:
        """Renew the file; called by another thread than `round`."""
        stored, since = copier.run and copier.run.stored, self._busy_since
        if stored != self._stored:
            self._stored, self._stored_at = stored, monotonic()
        with suppress(OSError):  # the probe then finds an old file
            self._write(0.0 if since is None else monotonic() - max(since, self._stored_at))

    def _write(self, waited_s: float) -> None:
        if self._path is None:
            return
        stuck = f"the archiver has waited {waited_s:.0f} s for the store or the nodes"
        problems = {
            "ready": self._failure or (stuck if waited_s >= SLOW_S else None),
            "alive": stuck if waited_s >= HUNG_S else None,
        }
        part = self._path.with_name(f"{self._path.name}.part")
        part.write_text(json.dumps({"written_s": monotonic(), "problems": problems}))
        part.replace(self._path)


def probe(path: Path, question: str) -> str | None:
    """Why the archiver is not ``ready``, or not ``alive``; None if it is."""
    try:
        found = json.loads(path.read_bytes())
    except OSError, ValueError:
        return f"no archiver has written {path} yet"
    if not 0 <= monotonic() - found["written_s"] < SILENT_S:
        return f"the archiver no longer writes {path}"
    problem: str | None = found["problems"][question]
    return problem


if __name__ == "__main__":
    if sys.argv[1:] not in (["ready"], ["alive"]) or not os.environ.get(VARIABLE):
        sys.exit(f"usage: {VARIABLE}=FILE python -m kvorum.archiver.health ready|alive")
    sys.exit(probe(Path(os.environ[VARIABLE]), sys.argv[1]))
