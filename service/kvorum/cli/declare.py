"""Makes a command of a function. Options that commands share are declared once, and reach it as one object."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from typing import Annotated, Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

from kvorum.cli import _collector
from kvorum.cli._typed_words import refuse_empty_values, refuse_hidden_help
from kvorum.cli.output import run_async


def _plain_flags(parameters: list[Any]) -> list[Any]:
    """Typer's help would show ``<bool>`` after a flag, as if the flag took a value."""
    for each in parameters:
        if getattr(each, "is_flag", False):
            each.metavar = ""
    return parameters


def typed_in(parser: Any, ctx: Any, args: list[str]) -> dict[str, Any]:
    """The texts of a command line by parameter, before typer turns an empty path into the working directory."""
    typed: dict[str, Any] = parser.make_parser(ctx).parse_args(list(args))[0]
    return typed


def _check(parser: Any, ctx: Any, args: list[str]) -> None:
    if not ctx.resilient_parsing:  # else a shell asks for completions
        typed = typed_in(parser, ctx, args)
        refuse_hidden_help(args, typed)
        refuse_empty_values(parser.params, typed)


class Parser(TyperCommand):
    """The parser of a command."""

    def get_params(self, ctx: Any) -> list[Any]:
        """All parameters, including ``--help``."""
        return _plain_flags(super().get_params(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """First check the words as they were typed."""
        _check(self, ctx, args)
        return super().parse_args(ctx, args)


class Group(TyperGroup):
    """The parser of a group of commands."""

    def get_params(self, ctx: Any) -> list[Any]:
        """All parameters, including ``--help``."""
        return _plain_flags(super().get_params(ctx))

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """First check the words as they were typed."""
        _check(self, ctx, args)
        return super().parse_args(ctx, args)


class Shared(NamedTuple):
    """Options, and what makes a command's first argument from their values and typer's context."""

    make: Callable[..., object]
    options: tuple[inspect.Parameter, ...]


class Command(NamedTuple):
    """What `commands` looks for in a module."""

    words: list[str]
    run: Callable[..., None]
    parser: type[Parser]


def option(name: str, kind: object, default: object, *flags: str, **how: Any) -> inspect.Parameter:
    """A shared option; ``flags`` and ``how`` are for `typer.Option`."""
    annotation = Annotated[kind, typer.Option(*flags, **how)]  # type: ignore[valid-type]
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


def command(
    words: str, shared: Shared | None = None, parser: type[Parser] = Parser
) -> Callable[[Callable[..., Any]], Command]:
    """
    Declare ``kvorum WORDS``. The function's docstring is its help, and its parameters are its own options.

    The function may be async, and may return an exit code.
    """

    def declare(function: Callable[..., Any]) -> Command:
        def run(context: typer.Context, **given: Any) -> None:
            first = [shared.make(context, **{o.name: given.pop(o.name) for o in shared.options})] if shared else []
            _collector.resume()
            result = function(*first, **given)
            if inspect.iscoroutine(result):
                run_async(result)
            raise SystemExit(result or 0)

        keyword = inspect.Parameter.KEYWORD_ONLY
        own = [each.replace(kind=keyword) for each in inspect.signature(function, eval_str=True).parameters.values()]
        parameters = [inspect.Parameter("context", keyword, annotation=typer.Context)]
        parameters += [*own[1:], *shared.options] if shared else own
        run.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
        run.__annotations__ = {each.name: each.annotation for each in parameters}
        run.__doc__ = re.sub(r"(?<!\n)\n(?!\n)", " ", inspect.getdoc(function) or "")  # the terminal wraps the lines
        return Command(words.split(), run, parser)

    return declare
