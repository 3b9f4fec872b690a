"""The requests that change keys. A key is written only if it still has the value that the page has shown."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.console import history, values
from kvorum.console.question import invalid
from kvorum.console.source import RefusedError
from kvorum_client._api.notation import read_key
from kvorum_client.subspace import Subspace

if TYPE_CHECKING:
    from kvorum.console.question import Question
    from kvorum_client import Transaction

NAME_CHARACTERS_MAX: Final = 1000


async def _replace(question: Question, key: bytes, value: bytes | None) -> dict[str, Any]:
    """Write or delete a key; it keeps its time to live or its lease."""
    seen = question.get("tag", str)

    async def write(tr: Transaction) -> None:
        present = await tr.get(key, family=question.family)
        if values.tag_of(present) != seen:
            msg = f"Somebody has {'deleted' if present is None else 'changed'} this key meanwhile. Nothing was written."
            raise RefusedError("conflict", msg, value=None if present is None else values.shown(present, question.cbor))
        if value is None:
            tr.delete(key, family=question.family)
        else:
            tr.set(key, value, family=question.family, keep_ttl=True)

    await question.client.run(write, attempts=5)
    return {}


async def save(question: Question) -> dict[str, Any]:
    """Give a key what was typed."""
    return await _replace(
        question, question.key(), values.stored(question.text("form"), question.text("text"), question.cbor)
    )


async def delete(question: Question) -> dict[str, Any]:
    """Delete a key."""
    return await _replace(question, question.key(), None)


async def put_back(question: Question) -> dict[str, Any]:
    """Give a key the value that it had at a version."""
    return await _replace(question, question.key(), await history.stored_at(question))


async def create(question: Question) -> dict[str, Any]:
    """Write a key that does not exist yet, into a folder."""
    folder, name = question.folder(), question.text("name")
    if not 0 < len(name) <= NAME_CHARACTERS_MAX:
        invalid(f"A name needs 1 to {NAME_CHARACTERS_MAX:,} characters.")
    try:
        is_raw = folder.is_raw or (question.get("raw", bool) and not folder.prefix)
        key = folder.prefix + (name.encode() if is_raw else Subspace().pack(read_key(name)))
    except Exception as problem:  # noqa: BLE001 - the types in a tuple are given whatever was typed
        invalid(f"This is no key: {problem}")
    value = values.stored(question.text("form"), question.text("text"), question.cbor)
    ttl_s = question.get("ttl_s", int) or None
    if not await question.client.set_if_absent(key, value, family=question.family, ttl_s=ttl_s):
        invalid("There is such a key already.")
    return {"key": key.hex()}


async def clear(question: Question) -> dict[str, Any]:
    """Delete all keys of a folder."""
    folder = question.folder()
    if folder == question.home:
        invalid("The console does not delete all keys at once.")
    async with question.client.transaction() as tr:
        tr.clear_range(*folder.span, family=question.family)
    return {}
