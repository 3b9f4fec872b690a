"""Chooses the moment of a power cut: before the Nth sync, rename or deletion. `breaker.c` does the counting."""

from __future__ import annotations

import ctypes
import json
import mmap
import subprocess
from pathlib import Path

PATH_MAX = 4096
NEVER = 2**31 - 1


class _Panel(ctypes.Structure):
    """The memory that all processes share; `struct panel` in C."""

    _fields_ = (
        ("calls", ctypes.c_int),
        ("fatal_call", ctypes.c_int),
        ("counts_appends", ctypes.c_int),
        ("watched", ctypes.c_char * PATH_MAX),
        ("unsynced", ctypes.c_char * PATH_MAX),
        ("last_call", ctypes.c_char * (2 * PATH_MAX)),
    )


class Breaker:
    """Controls the processes that were started with `environment`."""

    def __init__(self, folder: Path) -> None:
        panel, library = folder / "panel", folder / "breaker.so"
        panel.write_bytes(bytes(_Panel(fatal_call=NEVER)))
        with panel.open("r+b") as file:
            self._panel = _Panel.from_buffer(mmap.mmap(file.fileno(), 0))
        source, definition = Path(__file__).with_suffix(".c"), f"-DPANEL={json.dumps(str(panel))}"
        subprocess.run(["cc", "-shared", "-fPIC", definition, "-o", library, source, "-ldl"], check=True)
        self.environment = {"LD_PRELOAD": str(library)}

    def arm(self, watched: Path, fatal_call: int, *, counts_appends: bool = True) -> None:
        """Count the calls below a path. Under load, nearly all of them would be the syncs of the log's appends."""
        panel = self._panel
        panel.calls, panel.last_call = 0, b""
        panel.fatal_call, panel.counts_appends = fatal_call, counts_appends
        panel.watched = bytes(watched)

    def disarm(self) -> tuple[int, str]:
        """Returns the number of calls, and the fatal one if it came."""
        panel = self._panel
        outcome = panel.calls, panel.last_call.decode()
        panel.watched, panel.fatal_call, panel.last_call = b"", NEVER, b""
        return outcome

    @property
    def has_tripped(self) -> bool:
        """Whether the fatal call has come. Each later call kills its process too."""
        return self._panel.calls >= self._panel.fatal_call

    def skip_syncs(self, text: str) -> None:
        """Seed a bug: fdatasync does nothing for a file with this text in its path. An empty text ends that."""
        self._panel.unsynced = text.encode()
