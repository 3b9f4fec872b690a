"""
Puts a bug into a function of the product, and takes it out again.

A bug is a change of the source text. The function is compiled with the change, and its code object replaces the
original one, so that every reference to the function runs the changed code. The product needs no code for this. If the
text to change isn't in the function any more, this fails with `StaleBugError`.
"""

from __future__ import annotations
import __future__

import importlib
import inspect
import re
import textwrap
import types
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

_ANNOTATIONS: Final = __future__.annotations.compiler_flag


class StaleBugError(Exception):
    """The product has changed, and the bug no longer fits."""


@dataclass(frozen=True, slots=True)
class Edit:
    """
    One change of one function.

    Args:
        target: ``package.module:Class.method`` or ``package.module:function``.
        changes: Pairs of old and new text. The old text must occur exactly once in the function, whose common indent is
            removed.
    """

    target: str
    changes: tuple[tuple[str, str], ...]

    def function(self) -> types.FunctionType:
        """The present function, without its decorators."""
        module, _, path = self.target.partition(":")
        found: Any = importlib.import_module(module)
        for name in path.split("."):
            found = inspect.getattr_static(found, name)
        if isinstance(found, property):
            found = found.fget
        found = inspect.unwrap(getattr(found, "__func__", found))
        if not isinstance(found, types.FunctionType):
            msg = f"{self.target} is no function"
            raise StaleBugError(msg)
        return found

    def code(self) -> types.CodeType:
        """
        The changed code.

        Raises:
            StaleBugError: A text to change doesn't occur exactly once, or the new text needs a lost attribute.
        """
        function = self.function()
        text = textwrap.dedent(inspect.getsource(function))
        module = inspect.getsource(importlib.import_module(function.__module__))
        for old, new in self.changes:
            if text.count(old) != 1:
                msg = f"{self.target} holds {text.count(old)} times, not once: {old!r}"
                raise StaleBugError(msg)
            # Any test would fail with the AttributeError, and seem to have caught the bug.
            for name in re.findall(r"self\.(\w+)", new):
                if not re.search(rf"\b{name}\b", module):
                    msg = f"{self.target} has no self.{name}"
                    raise StaleBugError(msg)
            text = text.replace(old, new)
        if function.__code__.co_freevars:
            # `super()` needs the cell of a class around it.
            text = "class _Around:\n" + textwrap.indent(text, "    ")
        code = _find(compile(text, f"<bug in {self.target}>", "exec", _ANNOTATIONS), function.__name__)
        if code is None or code.co_freevars != function.__code__.co_freevars:
            msg = f"{self.target} cannot be compiled apart from its surroundings"
            raise StaleBugError(msg)
        return code


def _find(code: types.CodeType, name: str) -> types.CodeType | None:
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            if constant.co_name == name:
                return constant
            inner = _find(constant, name)
            if inner is not None:
                return inner
    return None


@dataclass(frozen=True, slots=True)
class Bug:
    """
    One seeded bug.

    Args:
        name: Short and unique.
        number: Number in the catalogue of classical Raft bugs; 0 for a bug that kvorum had, or of another algorithm.
        text: What is wrong, in one sentence.
        edits: The changes of the source.
        kinds: Kinds of fault that are likely to show it; they are tried first.
        tests: Test files in service/tests that may notice it, if simulated clusters don't or seldom do.
        reason: Why simulated clusters don't notice it, if so.
    """

    name: str
    number: int
    text: str
    edits: tuple[Edit, ...]
    kinds: tuple[str, ...] = ()
    tests: tuple[str, ...] = ()
    reason: str = ""
    algorithm: str = ""
    """The only consensus algorithm that can have it, if not all can."""

    @property
    def pure(self) -> bool:
        """Whether it is in the core of an algorithm, so that transcripts and the simulation of cores can notice it."""
        return any(
            edit.target.startswith(("kvorum.raft.", "kvorum.paxos.", "kvorum.core.cluster")) for edit in self.edits
        )

    @property
    def stale(self) -> str:
        """Why it no longer fits the product; empty if it does."""
        try:
            for edit in self.edits:
                edit.code()
        except (StaleBugError, AttributeError, ImportError, SyntaxError) as error:
            return f"{self.name}: {type(error).__name__}: {error}"
        return ""

    @contextmanager
    def seeded(self) -> Iterator[None]:
        """Put the bug into the product, in this process, until the end of the block."""
        with ExitStack() as stack:
            for edit in self.edits:
                function, code = edit.function(), edit.code()
                stack.callback(setattr, function, "__code__", function.__code__)
                function.__code__ = code
            yield


def edit(target: str, *changes: tuple[str, str]) -> Edit:
    """An `Edit` of a module below ``kvorum``."""
    return Edit(f"kvorum.{target}", changes)
