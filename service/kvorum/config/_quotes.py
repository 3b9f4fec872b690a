"""Explains a refused value of a file whose quotes are the mistake: ``"30"``, ``"true"`` or ``"[...]"``."""

from __future__ import annotations

from typing import Final

from kvorum_idl.text import BOOLEANS, clean

_CAUSE: Final = ". The quotes make this value a text"


def advice_on_quotes(value: object, flaw: str) -> str:
    """Continues the refusal of a value; empty if quotes are not the cause. ``flaw`` is the type of pydantic's error."""
    if not isinstance(value, str):
        return ""
    word = clean(value).lower()
    if flaw in ("int_type", "float_type") and _is_number(word):
        return f"{_CAUSE}: write the number without quotes"
    if flaw == "bool_type" and word in BOOLEANS:
        return f"{_CAUSE}: write true or false without quotes"
    is_list_read_as_one_item = flaw == "value_error" and word.startswith(('["', "['"))
    if flaw in ("list_type", "tuple_type") or is_list_read_as_one_item:
        return f"{_CAUSE}: write a list in [brackets], without quotes around the brackets"
    return ""


def _is_number(word: str) -> bool:
    try:
        float(word)
    except ValueError:
        return False
    return True
