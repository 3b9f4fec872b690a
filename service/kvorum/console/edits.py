"""The requests that change keys. A key is written only if it still has the value that the page has shown."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvorum.admin.table_guard import Span, alone, table_cut_by
from kvorum.console import history, keys, values
from kvorum.console.question import invalid
from kvorum.console.source import RefusedError
from kvorum_client._api.notation import read_key
from kvorum_client.subspace import Subspace
from kvorum_idl.values import is_counter

if TYPE_CHECKING:
    from kvorum.console.question import Question
    from kvorum_client import Transaction

NAME_CHARACTERS_MAX: Final = 1000
GONE: Final = "This key has expired or was deleted meanwhile. Nothing was written."


async def _outside_tables(question: Question, span: Span, version: int | None = None) -> None:
    if await table_cut_by(question.client, span, question.family, version):
        invalid("This belongs to a table, whose indexes would not follow. Change it through the table, in a program.")


async def _unchanged(question: Question, tr: Transaction) -> bytes | None:
    """The key's value, which must be the one that the page has shown; with ``force``, any value will do."""
    await _outside_tables(question, alone(question.key()))
    is_forced = question.get("force", bool)
    present = await (tr.snapshot if is_forced else tr).get(question.key(), family=question.family)
    if values.tag_of(present) == question.get("tag", str) or (is_forced and present is not None):
        return present
    if present is None:
        raise RefusedError("conflict", GONE, value=None)
    msg = "This key has changed meanwhile. Nothing was written."
    raise RefusedError("conflict", msg, value=values.shown(present, question.cbor))


async def _same_end(question: Question) -> dict[str, Any]:
    """The options of a write that keeps a key's end. A forced one names it, because the key may expire unnoticed."""
    if not question.get("force", bool):
        return {"keep_ttl": True}
    found, _ = await keys.with_end(question)
    if not found.found or found.ttl_ms == 0:
        raise RefusedError("conflict", GONE, value=None)
    return {"lease": found.lease_id} if found.lease_id else {"ttl_s": keys.lifetime(found)["ttl_s"]}


def _stays_readable(question: Question, present: bytes, value: bytes) -> None:
    """What was typed over JSON or CBOR in another form must be that too, unless ``any_form`` is set."""
    form = values.shown(present, question.cbor)["form"]
    if form in {"json", "cbor"} and form != question.text("form") and not question.get("any_form", bool):
        if (typed := values.shown(value, question.cbor))["form"] != form:
            msg = f"This key holds {form.upper()}, and what you typed would not be stored as that. Nothing was written."
            raise RefusedError("form", msg)
        values.stored(form, typed["forms"][form], question.cbor)


def _ttl_s(question: Question) -> float | None:
    return question.get("ttl_s", float) or None


async def _replace(question: Question, value: bytes | None, *, is_typed: bool = False) -> dict[str, Any]:
    """Write a key; None writes its own bytes again. It keeps its TTL or lease, and a missing key gets the TTL asked."""

    async def write(tr: Transaction) -> None:
        if (present := await _unchanged(question, tr)) is not None:
            new = present if value is None else value
            if is_typed:
                _stays_readable(question, present, new)
            tr.set(question.key(), new, family=question.family, **await _same_end(question))
        elif value is not None:
            tr.set(question.key(), value, family=question.family, ttl_s=_ttl_s(question))
        else:
            invalid("A key needs a value.")

    await question.client.run(write, attempts=5)
    return {}


async def save(question: Question) -> dict[str, Any]:
    """Give a key what was typed. If nothing was, it keeps its bytes, such as the spaces in its JSON."""
    if question.get("untouched", bool):
        return await _replace(question, None)
    value = values.stored(question.text("form"), question.text("text"), question.cbor)
    return await _replace(question, value, is_typed=True)


async def put_back(question: Question) -> dict[str, Any]:
    """Give a key the value that it had at a version, unless a table owned it then."""
    value = await history.stored_at(question)
    await _outside_tables(question, alone(question.key()), question.get("last", int) or question.get("version", int))
    return await _replace(question, value)


async def delete(question: Question) -> dict[str, Any]:
    """Delete a key."""

    async def write(tr: Transaction) -> None:
        await _unchanged(question, tr)
        tr.delete(question.key(), family=question.family)

    await question.client.run(write, attempts=5)
    return {}


async def expire(question: Question) -> dict[str, Any]:
    """Set or remove a key's TTL. The page must have shown its end and its value, but a counter may have counted on."""
    await _outside_tables(question, alone(question.key()))

    async def write(tr: Transaction) -> None:
        found, end = await keys.with_end(question)
        if not (found.found and is_counter(found.value) and question.get("counter", bool)):
            await _unchanged(question, tr)
        if not found.found:
            raise RefusedError("conflict", GONE)
        if (found.lease_id or 0) != question.get("lease", int):
            raise RefusedError("conflict", "This key's lease has changed meanwhile. Nothing was written.")
        first, last = question.get("ends_from", int), question.get("ends_until", int)
        if (end["ends_until"] < first or last < end["ends_from"]) and not question.get("force", bool):
            msg = "This key's time to live has changed meanwhile. Nothing was written."
            raise RefusedError("conflict", msg, value=values.shown(found.value, question.cbor))
        tr.expire(question.key(), _ttl_s(question), family=question.family)

    await question.client.run(write, attempts=5)
    return {}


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
    await _outside_tables(question, alone(key))
    value = values.stored(question.text("form"), question.text("text"), question.cbor)
    if not await question.client.set_if_absent(key, value, family=question.family, ttl_s=_ttl_s(question)):
        invalid("There is such a key already.")
    return {"key": key.hex()}


async def clear(question: Question) -> dict[str, Any]:
    """Delete all keys of a folder."""
    folder = question.folder()
    if folder == question.home:
        invalid("The console does not delete all keys at once.")
    await _outside_tables(question, folder.span)
    async with question.client.transaction() as tr:
        tr.clear_range(*folder.span, family=question.family)
    return {}
