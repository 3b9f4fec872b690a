"""Follows a mounted Secret: the keys of the store, and the recipients."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from kvorum.backup.age import parse_recipients
from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.folders import PlaceError
from kvorum.config.text import read_secret

if TYPE_CHECKING:
    from collections.abc import Callable, ItemsView, Iterator
    from pathlib import Path

RECIPIENTS: Final = "KVORUM_ENCRYPT_TO"

log = structlog.get_logger("kvorum.archive")


class MountedVariables(Mapping[str, str]):
    """The environment, and above it a directory with a file for each variable. `items` reads the files again."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def files(self) -> dict[str, str]:
        """What the directory has now; raises PlaceError."""
        try:
            return read_secret(self._directory)
        except OSError as problem:
            message = f"the credentials in {self._directory} cannot be read: {problem.strerror}"
            raise PlaceError(message) from problem

    def items(self) -> ItemsView[str, str]:
        """All variables, from one look at the directory."""
        return {**os.environ, **self.files()}.items()

    def __getitem__(self, name: str) -> str:
        return dict(self.items())[name]

    def __iter__(self) -> Iterator[str]:
        return iter(dict(self.items()))

    def __len__(self) -> int:
        return len(self.items())


class Secret:
    """Without a directory, nothing changes. ``--encrypt-to`` wins over the directory, as it does over a variable."""

    def __init__(self, directory: Path | None, encrypt_to: list[str], split: Callable[[list[str]], list[str]]) -> None:
        """``split`` makes one text of each key. Raises PlaceError if the directory cannot be read."""
        self._split, self._mounted = split, None
        self.variables: Mapping[str, str] = os.environ
        self.recipients = split(encrypt_to)
        self._text = ""
        if directory is None:
            return
        self.variables = mounted = MountedVariables(directory)
        files = mounted.files()
        if encrypt_to == os.environ.get(RECIPIENTS, "").split():
            self._mounted, self._text = mounted, files.get(RECIPIENTS, "")
            self.recipients = split(self._text.split()) or self.recipients
        # A pod has its Secret as variables too. obstore reads those itself, so a removed key would live on there.
        for name in files:
            os.environ.pop(name, None)

    def take_new_recipients(self) -> bool:
        """Whether `recipients` has changed. A file that is gone or not valid never ends the encryption."""
        text = self._text
        with suppress(PlaceError):  # the next request to the store says so
            text = self._mounted.files().get(RECIPIENTS, "") if self._mounted else text
        if text == self._text:
            return False
        self._text, wanted = text, self._split(text.split())
        try:
            why = None if parse_recipients(wanted) else "it names no key"
        except SnapshotFileError as problem:
            why = str(problem)
        if why:
            log.warning(f"the new {RECIPIENTS} is ignored, and the recipients stay", problem=why)  # noqa: G004 - a name
        if why or wanted == self.recipients:
            return False
        log.info("the recipients have changed", count=len(wanted))
        self.recipients = wanted
        return True
