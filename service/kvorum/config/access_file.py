"""Reads the file of ``[access] file``, which declares users and their grants; `security.declared` applies it."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Annotated, Final, Literal

from pydantic import Field, ValidationError

from kvorum.config._quotes import advice_on_quotes
from kvorum.config.settings import Section
from kvorum.config.sources import parse_toml
from kvorum_idl.text import clean, decode_text

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX: Final = 1024 * 1024
"""As much as a ConfigMap holds."""

_TOKEN: Final = re.compile(r"[!-~]{32,1024}")
"""Only a fast hash of a token is kept, so a password will not do."""

Text = Annotated[str, Field(pattern=r"^[^\x00]+$")]


class GrantEntry(Section):
    """Rights, and where they hold: as the arguments of ``kvorum grant``."""

    rights: Annotated[list[Literal["read", "write", "admin", "backup"]], Field(min_length=1)]
    subspace: Text | None = None
    prefix: Text | None = None
    everything: bool = False
    family: Text | None = None


class UserEntry(Section):
    """What proves to be a user, and what it may do."""

    service_accounts: list[str] = Field(default_factory=list)
    certificates: list[str] = Field(default_factory=list)
    token_files: list[Text] = Field(default_factory=list)
    """Relative ones begin at the directory of the declaration."""
    grants: list[GrantEntry] = Field(default_factory=list)


class AccessFile(Section):
    """The whole file."""

    users: dict[str, UserEntry]
    """Required, so that a file that is empty by accident removes nobody."""
    closed: bool = False
    """True closes an open cluster; false opens none."""
    ca_config_maps: list[Annotated[str, Field(pattern=r"^[a-z0-9-]+/[a-z0-9][a-z0-9.-]*$")]] = Field(
        default_factory=list
    )
    """``namespace/name`` of ConfigMaps in which a leading pod keeps its CA."""


def read_access_file(path: Path) -> AccessFile:
    """
    The declaration as it is now.

    Raises:
        ValueError: It cannot be read or understood; the text names the entry.
    """
    return _parsed(_content(path))


@lru_cache(maxsize=1)
def _parsed(content: bytes) -> AccessFile:
    # Unlike other errors of the configuration, these show no value: it could be a token, and /status tells them.
    try:
        return AccessFile.model_validate(parse_toml(content, quote=False))
    except ValidationError as error:
        flaw = min(error.errors(), key=lambda each: each["type"] == "missing")
        entry = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in flaw["loc"])[1:]
        said = {
            "extra_forbidden": "no such key is known",
            "missing": "it is missing",
            "model_type": "it must be a table",
        }
        problem = said.get(flaw["type"]) or flaw["msg"] + advice_on_quotes(flaw["input"], flaw["type"])
        msg = f"{entry}: {problem}"
        raise ValueError(msg) from None


def read_token(path: Path) -> str:
    """
    The token in a file, as clients read it.

    Raises:
        ValueError: There is none; the text shows nothing of the content.
    """
    lines = map(clean, decode_text(_content(path)).splitlines())
    token = "\n".join(line for line in lines if line and not line.startswith("#"))
    if not _TOKEN.fullmatch(token):
        msg = "a token is one line of 32 to 1024 ASCII characters without spaces; openssl rand -hex 32 makes one"
        raise ValueError(msg)
    return token


def _content(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as problem:
        msg = f"cannot be read: {problem.strerror}"
        raise ValueError(msg) from problem
    if len(content) > FILE_BYTES_MAX:
        msg = f"has more than {FILE_BYTES_MAX} bytes"
        raise ValueError(msg)
    return content
