"""Checks of the arguments that several recipes take."""

from __future__ import annotations

import functools
import inspect
from annotationlib import Format
from types import FunctionType, MethodType
from typing import Any

from kvorum_client.database import AsyncDatabase


def must_be(given: object, kind: type, rule: str) -> None:
    """Refuse an argument of another type."""
    if not isinstance(given, kind):
        msg = f"{rule}, not {type(given).__name__}"
        raise TypeError(msg)


def signature(function: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but it evaluates no annotations: they may name what is not imported."""
    bare = _without_annotations(function, follow_wrapped=follow_wrapped)
    return inspect.signature(bare, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)


def _without_annotations(given: Any, *, follow_wrapped: bool) -> Any:
    """A function with the same parameters. Even `Format.STRING` runs the annotations once, and ignores their errors."""
    strip = functools.partial(_without_annotations, follow_wrapped=follow_wrapped)
    if isinstance(given, MethodType):
        return MethodType(strip(given.__func__), given.__self__)
    if hasattr(given, "__signature__"):
        return given
    if follow_wrapped and hasattr(given, "__wrapped__"):
        return strip(given.__wrapped__)
    if isinstance(given, functools.partial):
        return functools.partial(strip(given.func), *given.args, **given.keywords)
    if not isinstance(given, FunctionType):
        return given
    bare = FunctionType(given.__code__, given.__globals__, None, given.__defaults__, given.__closure__)
    bare.__kwdefaults__ = given.__kwdefaults__
    return bare


def must_be_async(db: object) -> AsyncDatabase:
    """The database of an async recipe."""
    if not isinstance(db, AsyncDatabase):
        msg = f"this needs what connect_async gives, not {type(db).__name__}; with connect, take the name without Async"
        raise TypeError(msg)
    return db
