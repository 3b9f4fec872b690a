"""The errors of tables."""

from __future__ import annotations

from typing import Any

from kvorum_client.errors import KvorumError


class DuplicateError(KvorumError):
    """Two records have the same values in a unique index. The write that would have caused this changed nothing."""

    fields: tuple[str, ...] = ()
    """The fields of the index."""
    keys: tuple[Any, ...] = ()
    """The key of the record that holds the values, and the key of the other record."""


class NotPreparedError(KvorumError):
    """The table is not declared in this database, or the index is not filled. Call the table's ``prepare``."""


class UnreadableRecordError(KvorumError, ValueError):
    """A stored record is damaged, or does not fit its class. The error shows none of its values."""

    key: Any = None
    """The key of the record."""


class InventionError(ValueError):
    """The class would make up a value that a record lacks. Programs get this as an `UnreadableRecordError`."""


class UnfitError(TypeError, ValueError):
    """A record would not be read back equal. The cause may be the type of a value, or the value itself."""
