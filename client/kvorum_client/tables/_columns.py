"""What a write stores. Each column is either the new one or the stored one, never a mixture."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._json import is_same_json, to_text
from kvorum_client.tables._members import has_default, members, unknown_member
from kvorum_client.tables._paths import type_name
from kvorum_client.tables._rows import ABSENT, ITEMS, NOTHING, Row, is_intact
from kvorum_client.tables._values import first_change

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kvorum_client.tables._checks import Checks
    from kvorum_client.tables._members import Path
    from kvorum_client.tables._stored import Definition

_WAY_OUT: Final = (
    'does not know it. Keep such members with a nested pydantic model that has extra="allow", or remove them in the'
    " function of a rewrite"
)


class Columns[R]:
    """The write of one record. ``row`` is what its class makes of it alone."""

    def __init__(self, checks: Checks[R], definition: Definition, record: R, row: Row) -> None:
        self._checks, self._shape, self._definition = checks, checks.shape, definition
        self._record, self._row = record, row

    def put(self, stored: bytes | None, old: Row | None) -> Row:
        """The row that replaces a stored one."""
        if stored is None or old is None:
            return self._indexable(self._row, NOTHING)
        own, shared = self._row.fields, sorted(filter(self._knows, old.fields))
        differing = [name for name in shared if not is_same_json(own.get(name, ABSENT), old.fields[name])]
        unchanged = self._unchanged(differing, stored, old) if differing and is_intact(stored) else []
        return self._indexable(self._keeping(old, unchanged), old)

    def rewritten(self, given: Row) -> Row:
        """The row for the fields that a rewrite's function has returned. Columns with unknown members stay as given."""
        own, nested = self._row.fields, self._definition.nested
        found = (unknown_member(name, given.fields.get(name), own[name], nested) for name in own)
        if not (unknown := [*filter(None, found)]):
            return self._indexable(self._keeping(given, []), given)
        try:
            whole = self._indexable(self._keeping(given, [path[0] for path in unknown]), given)
            self._checks.record(whole.encode())
        except ValueError as error:
            msg = (
                f"{self._shape.name} must write {unknown[0][0]!r} anew, but does not know its member"
                f" {unknown[0][-1]!r}. Remove that member in the function of the rewrite"
            )
            raise ValueError(msg) from error
        return whole

    def _knows(self, column: str) -> bool:
        """Whether the class has a column. The row lacks one whose default is left out."""
        return column in self._row.fields or column in self._shape.outline.models[type(self._record)].defaults

    def _unchanged(self, names: list[str], stored: bytes, old: Row) -> list[str]:
        """Return the columns whose new value is what the class reads from the stored one. Others must lose nothing."""
        try:
            read = self._checks.record(stored)
        except ValueError as error:
            pass_on(error)
            unknown = (path for path in self._unknown_in_unreadable(old) if path[0] in names)
            self._must_lose_nothing(unknown, "cannot read that record. Leave it to code that can")
            return []
        pairs = {name: (getattr(self._record, name, ABSENT), getattr(read, name, None)) for name in names}
        same = [name for name in names if not first_change(*pairs[name], heeds_order=True)]
        self._must_lose_nothing(self._unknown(set(names).difference(same), read, old), _WAY_OUT)
        return same

    def _unknown(self, names: set[str], read: R, old: Row) -> Iterator[Path]:
        if nesting := sorted(name for name in names if isinstance(old.fields[name], list | dict)):
            written = self._shape.dump(read)
            for name in nesting:
                if path := unknown_member(name, old.fields[name], written.get(name), self._definition.nested):
                    yield path

    def _unknown_in_unreadable(self, old: Row) -> Iterator[Path]:
        """Pydantic names the members that it has no field for. Where it has not looked, their names must tell."""
        names = self._shape.outline.names.union(path[-1] for path in members(self._row.fields))
        for place, value, is_unknown in self._shape.complaints(old):
            found = {place: [value]} if is_unknown else members(value, place[:1])
            for path, values in found.items():
                is_lost = len(path) > 1 and (is_unknown or path[-1] not in names)
                if is_lost and not all(has_default(path, each, self._definition.nested) for each in values):
                    yield path

    def _must_lose_nothing(self, unknown: Iterator[Path], why: str) -> None:
        if path := next(unknown, None):
            msg = (
                f"this put would drop the stored member {path[-1]!r} inside {path[0]!r}, and {self._shape.name} {why}."
                " To replace the whole record, delete it first"
            )
            raise ValueError(msg)

    def _keeping(self, old: Row, names: list[str]) -> Row:
        """The row with these columns of another one, and with those that the class does not know."""
        unknown = {name: value for name, value in old.fields.items() if not self._knows(name)}
        if not names and not unknown:
            return self._row
        fields = self._row.fields | {name: old.fields[name] for name in names}
        try:
            if self._is_read_back(fields | unknown):
                return Row(fields | unknown, self._row.sort)
        except ValueError:
            pass
        else:
            if self._is_read_back(fields):
                return Row(self._with_unread(fields, unknown), self._row.sort)
        msg = (
            f"{self._shape.name} would not read the record back with the stored columns that a put keeps."
            " Rewrite the table, or delete the record first"
        )
        raise ValueError(msg)

    def _with_unread(self, fields: dict[str, Any], others: dict[str, Any]) -> dict[str, Any]:
        """A column that changes what the class reads is not unknown: it is an old name of a field, or an extra."""
        for name, value in others.items():
            try:
                if self._is_read_back(fields | {name: value}):
                    fields = fields | {name: value}
            except ValueError as error:
                pass_on(error)
        return fields

    def _is_read_back(self, fields: dict[str, Any]) -> bool:
        return first_change(self._record, self._shape.read(to_text(fields))) is None

    def _indexable(self, whole: Row, old: Row) -> Row:
        """The row with the sort keys of its values, and with the defaults of the indexes."""
        shape = self._shape
        if old.sort or whole is not self._row:
            whole = Row(whole.fields, self._sort_keys(whole, old))
        completed = self._definition.completed(whole)
        if completed is not whole:
            before, after = (shape.read(to_text(each.fields), "ignore") for each in (whole, completed))
            # A list has no sort key, so its index needs a default stored, as the field converts it.
            if (
                change := first_change(before, after)
            ) and f"{shape.spelt(change.path)}{ITEMS}" not in self._definition.types:
                msg = f"the default of an index would change {shape.spelt(change.path)!r}: drop that index"
                raise ValueError(msg)
        for path in self._definition.types:
            if _agree(self._row, whole, path) and not self._sorts_as_read(path, completed, old):
                msg = f"{shape.name} does not store {path!r} as the table's index sorts it. Declare it as a plain field"
                raise TypeError(msg)
        return completed

    def _sort_keys(self, whole: Row, old: Row) -> dict[str, str]:
        """Each value has the sort key of the class that wrote it."""
        own = {path: key for path, key in self._row.sort.items() if _agree(self._row, whole, path)}
        for path in old.sort.keys() - own.keys():
            if _agree(old, whole, path) and not (self._shape.paths.type_of(path) and _agree(self._row, whole, path)):
                own[path] = old.sort[path]
        return own

    def _sorts_as_read(self, path: str, new: Row, old: Row) -> bool:
        """For an indexed field that this class writes. As an extra, it can't write a date or the like."""
        if self._shape.paths.type_of(path):
            return path in self._row.sort or not self._checks.misread(self._record, new, [path])
        if (value := self._row.at(path)) is ABSENT or value is None or path.endswith(ITEMS) or _agree(old, new, path):
            return True
        return not {type_name(type(value)), "other"}.isdisjoint(self._definition.types[path].split(" | "))


def _agree(one: Row, other: Row, path: str) -> bool:
    return one.fields is other.fields or is_same_json(one.at(path), other.at(path))
