"""Makes records of what a call has fetched, and checks each entry of an index against its record."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING, Final
from uuid import UUID

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._order import sort_key
from kvorum_client.tables._pages import Page
from kvorum_client.tables._rows import Row, is_intact
from kvorum_client.tables._values import value_at
from kvorum_client.tuples import pack

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.tables._checks import Checks
    from kvorum_client.tables._errors import UnreadableRecordError
    from kvorum_client.tables._stored import Place, Spec

KEY_TYPES: Final = (str, int, UUID)

type Found = tuple[bytes, bytes, bytes | None]
"""The entry that has led to a record, the record's packed key, and its stored value."""


class Reading[R]:
    """The records of one call."""

    def __init__(self, checks: Checks[R], place: Place, through: Spec | None) -> None:
        self._checks, self._place, self._through = checks, place, through
        self._stem = place.prefix + through.name if through else b""

    def page(self, found: Iterable[Found], cursor: str | None = None, *, skips: bool = False) -> Page[R]:
        """The records that exist. With ``skips``, the page lists the unreadable ones."""
        records: list[R] = []
        errors: list[UnreadableRecordError] = []
        for entry, key, stored in found:
            if stored is None:
                continue
            try:
                record = self.record(key, stored)
                if self._through is None or self._has_entry(self._through, record, entry, key, stored):
                    records.append(record)
            except ValueError as error:
                pass_on(error)
                if not self._is_orphan(entry, key, stored):
                    errors.append(self._place.unreadable(key, error))
        if errors and not skips:
            raise errors[0]
        page = Page(records, cursor)
        if errors:
            vars(page)["unreadable"] = errors
        return page

    def each(self, found: Iterable[tuple[bytes, bytes | None]]) -> list[R | None]:
        """The record or None for each pair of a packed key and its stored value."""
        records: list[R | None] = []
        for key, stored in found:
            try:
                records.append(None if stored is None else self.record(key, stored))
            except ValueError as error:
                raise self._place.unreadable(key, error) from None
        return records

    def record(self, key: bytes, stored: bytes) -> R:
        """The record under a packed key. An update of one with another key would overwrite that other record."""
        record = self._checks.record(stored)
        own = tuple([getattr(record, name) for name in self._place.key_fields])
        if not all(map(isinstance, own, repeat(KEY_TYPES))) or pack(own) != key:
            msg = f"its field {self._place.key_field!r} is read as another key. Delete it, and put it under that key"
            raise ValueError(msg)
        return record

    def _has_entry(self, index: Spec, record: R, entry: bytes, key: bytes, stored: bytes) -> bool:
        """Whether the values that the class has read are those of the entry. The stored ones decide if they differ."""
        try:
            own = self._stem + b"".join([sort_key(value_at(record, path)) for path in index.fields])
        except TypeError, ValueError:  # such as a URL, which sorts as its text
            pass
        else:
            if entry in (own + key, own):
                return True
        if (row := Row.decode(stored)) is None or not self._place.owns(index, entry, key, row):
            return False
        self._checks.must_sort_as_read(record, row, index.fields)
        return True

    def _is_orphan(self, entry: bytes, key: bytes, stored: bytes) -> bool:
        """Whether an entry has led to a record with other values. A damaged record may have any."""
        if self._through is None or not is_intact(stored) or (row := Row.decode(stored)) is None:
            return False
        return not self._place.owns(self._through, entry, key, row)
