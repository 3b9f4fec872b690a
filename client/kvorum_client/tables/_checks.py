"""Checks that a read invents nothing, and that it shows the values which the indexes have."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pydantic_core import SchemaValidator, core_schema

from kvorum_client._base.interrupts import pass_on
from kvorum_client.tables._errors import InventionError
from kvorum_client.tables._json import to_text
from kvorum_client.tables._members import members, model_gaps
from kvorum_client.tables._order import sort_key
from kvorum_client.tables._rows import ABSENT, ITEMS, NOTHING, Row, fields_json, names_of, sort_of
from kvorum_client.tables._values import first_change, value_at

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kvorum_client.tables._members import Gap
    from kvorum_client.tables._shape import Shape


class Checks[R]:
    """Reads the records of a table that looks them up by the ``indexed`` fields."""

    def __init__(self, shape: Shape[R], indexed: Iterable[str]) -> None:
        self.shape, outline = shape, shape.outline
        self._models, self._watched = outline.models, outline.watched
        self._paths = sorted(filter(shape.may_change, indexed))
        columns = outline.watched_columns.union(*self._watched.aliases.values())
        column = core_schema.typed_dict_field(core_schema.any_schema(), required=False)
        self._parser = (
            SchemaValidator(core_schema.typed_dict_schema(dict.fromkeys(columns, column))) if columns else None
        )
        """Gives the columns that need a check, and spends little time on the others."""
        names = {name for path in self._paths for name in names_of(path)}
        self._tries_text = outline.watches_models and names.isdisjoint(outline.computed())
        # An index has None for a field that a record lacks, so no other default of that field is harmless.
        harmless = {name: each for name, each in outline.defaults().items() if each is None or name not in names}
        self._defaults = [(to_text(name) + b":", b"," + to_text({name: harmless[name]})[1:-1]) for name in harmless]

    def record(self, stored: bytes) -> R:
        """The record of a stored row. Its ValueError names the field and the way out, but no value."""
        record = self.shape.read(text := fields_json(stored))
        if self._parser is not None and not (self._tries_text and self._adds_only_defaults(record, text)):
            self._check_columns(record, self._parser.validate_json(text), stored)
        return record

    def _check_columns(self, record: R, columns: dict[str, Any], stored: bytes) -> None:
        if self._watched.holders or None in map(columns.get, self._watched.defaults):
            for gap in model_gaps(self._models, self._watched, record, columns):
                self._refuse(gap, record, Row.decode(stored) or NOTHING)
        for path in self._paths:
            if type(value := columns.get(path)) is not str or value != getattr(record, path):  # text sorts as it is
                self.must_sort_as_read(record, Row(columns, sort_of(stored)), self._paths)
                return

    def _adds_only_defaults(self, record: R, text: bytes) -> bool:
        """A quicker proof than the check of each field: but for constant defaults, the class writes the same text."""
        written = self.shape.text(record)
        if written != text:
            for name, member in self._defaults:
                if name not in text:
                    written = written.replace(member, b"")
        return written == text

    def reshaped(self, given: Row) -> R:
        """The record for the fields that a rewrite's function has returned. Factories may make its values."""
        try:
            record = self.shape.read(to_text(given.fields))
        except ValueError as error:
            msg = f"the function of the rewrite must return other fields: {error}"
            raise ValueError(msg) from None
        for gap in model_gaps(self._models, self._watched, record, given.fields):
            if gap.alias:
                self._refuse(gap, record, given)
        return record

    def _refuse(self, gap: Gap, record: R, row: Row) -> None:
        """Code may replace a stored None by a value, if it gives the same one each time."""
        is_made_up = gap.is_made_up(members(row.fields), members(self.shape.dump(record)))
        if is_made_up or first_change(record, self.shape.read(to_text(row.fields))):
            field = self.shape.spelt(gap.path)
            msg = (
                f"it has {gap.alias!r} in place of {field!r}, and tables read no aliases. Rename that member in the"
                " function of a rewrite"
                if gap.alias
                else f"it lacks {field!r}, and {self.shape.name} would make a value up. Give the field a constant"
                " default, such as None. Or store its values before prepare, with a rewrite of a new name"
            )
            raise InventionError(msg)

    def must_sort_as_read(self, record: R, row: Row, paths: Iterable[str]) -> None:
        """Refuse a record that a lookup of its own values would not find."""
        if path := self.misread(record, row, paths):
            msg = f"{self.shape.name} reads another {path!r} than its index has. If prepare has run, rewrite the table"
            raise ValueError(msg)

    def misread(self, record: R, row: Row, paths: Iterable[str]) -> str | None:
        """The first of these fields whose sort key in the row is not that of the record's value."""
        for path in paths:
            value = value_at(record, path)
            if not self._sorts_as(record, row, path, value) and not any(
                self._sorts_as(record, row, path, each) for each in self.shape.indexed(path, value)
            ):
                return path
        return None

    def _sorts_as(self, record: R, row: Row, path: str, value: Any) -> bool:
        try:
            return row.sorts_as(path, value) or self._has_sort_keys(row, path, value)
        except TypeError as error:  # such as a URL, which sorts as its text
            pass_on(error)
            is_left_out = path in row.sort and row.at(path) is ABSENT
            return is_left_out or Row(self.shape.dump(record), {}).at(path) == row.at(path)
        except ValueError as error:  # no index takes it
            pass_on(error)
            return True

    def _has_sort_keys(self, row: Row, path: str, value: Any) -> bool:
        if path.endswith(ITEMS):
            return {*map(sort_key, value or ())} == row.item_keys(path, self.shape.paths.type_of(path) or "")
        return sort_key(value) == row.sort_key(path)

    def misread_row(self, row: Row, paths: Iterable[str]) -> str | None:
        """Like `misread`, for the record that pydantic makes of a row."""
        record = self._read_if_possible(row)
        return None if record is None else self.misread(record, row, paths)

    def hidden_by_default(self, row: Row, completed: Row) -> str | None:
        """A field that the class reads from an old name, and that would get the default of an index instead."""
        if self._parser is None or (record := self._read_if_possible(row)) is None:
            return None
        paths = (".".join(gap.path) for gap in model_gaps(self._models, self._watched, record, row.fields))
        return next((path for path in paths if row.at(path) is ABSENT and completed.at(path) is not ABSENT), None)

    def _read_if_possible(self, row: Row) -> R | None:
        try:
            return self.shape.read(to_text(row.fields))
        except ValueError as error:
            pass_on(error)
            return None
