"""Gives ``--url`` to every command that has ``--endpoints``, and decides which of the two counts."""

from __future__ import annotations

import functools
import inspect
import os
from typing import TYPE_CHECKING, Annotated, Any

import typer

from kvorum.cli.output import note, usage_error

if TYPE_CHECKING:
    from collections.abc import Callable

ClusterUrl = Annotated[
    str | None,
    typer.Option(
        "--url",
        "-u",
        metavar="URL",
        help="Instead of --endpoints: the nodes, certificates and token that this URL names. Its path does not count.",
    ),
]


def with_url(command: Callable[..., None]) -> Callable[..., None]:
    """The command with the option. One that declares ``url`` itself gets it passed on, and opens it."""
    if "endpoints" not in inspect.signature(command).parameters:
        return command
    signature = inspect.signature(command, eval_str=True)
    opens_url = "url" in signature.parameters

    @functools.wraps(command)
    def run(*, context: typer.Context, url: str | None, **options: Any) -> None:
        if url is not None:
            return _run_at(url, context, command, options | ({"url": url} if opens_url else {}))
        if os.environ.get("KVORUM_URL"):
            note('KVORUM_URL is set, and ignored; to use it, add --url "$KVORUM_URL"')
        return command(**options, **({"url": None} if opens_url else {}))

    keyword = inspect.Parameter.KEYWORD_ONLY
    parameters = [*signature.parameters.values(), inspect.Parameter("context", keyword, annotation=typer.Context)]
    if not opens_url:
        place = [*signature.parameters].index("endpoints")
        parameters.insert(place, inspect.Parameter("url", keyword, default=None, annotation=ClusterUrl))
    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    run.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return run


def _run_at(url: str, context: typer.Context, command: Callable[..., None], options: dict[str, Any]) -> None:
    from kvorum.cli.encryption import using
    from kvorum_client.database.url import Address, parse

    def is_typed(name: str) -> bool:
        source = context.get_parameter_source(name)
        return source is not None and source.name == "COMMANDLINE"

    try:
        address = parse(url)
    except ValueError as problem:
        usage_error(str(problem))
    if not address.endpoints and "url" not in options:
        hint = "; give its directory node_0 with --from-directory" if "from_directory" in options else ""
        usage_error(f"this command asks a cluster, and the URL names a database without a server{hint}")
    if is_typed("endpoints"):
        note("--endpoints is ignored beside --url")
    options["endpoints"] = ",".join(address.endpoints)
    if "http_endpoints" in options and not is_typed("http_endpoints"):
        options["http_endpoints"] = None  # those of the environment belong to its endpoints
    if "timeout" in options and not is_typed("timeout") and address.timeout_s != Address().timeout_s:
        options["timeout"] = address.timeout_s
    with using(address):
        command(**options)
