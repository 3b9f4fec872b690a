"""``kvorum console``."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from inspect import Parameter
from typing import Annotated

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import fail
from kvorum.cli.target import Target, target_from
from kvorum.console.local import HOST, LocalSource, serve
from kvorum_client import KvorumError

PORT = 8070
Url = Annotated[str, typer.Argument(metavar="URL", envvar="KVORUM_URL", help="The database, as for kvorum.connect.")]


@command("console", target_from(Parameter("url", Parameter.KEYWORD_ONLY, annotation=Url)))
def console(
    target: Target,
    port: Annotated[
        int | None,
        typer.Option(
            "--port",
            help=f"The port of the console. Default: {PORT}, or a free port if that port is taken.",
            min=0,
            max=65535,
        ),
    ] = None,
) -> None:
    """Show a database in a browser on this machine. The console has the permissions and the subspace of the URL."""
    assert target.address is not None
    target.must_exist()
    try:
        listener = socket.create_server((HOST, PORT if port is None else port))
    except OSError as problem:
        if port is not None:
            fail(f"cannot listen on port {port}: {problem.strerror}; choose another with --port")
        listener = socket.create_server((HOST, 0))

    def started() -> None:
        print(f"The console is at http://{HOST}:{listener.getsockname()[1]}/ until you press Ctrl-C.", flush=True)
        if source.code is not None:
            print(f"Log in with this token: {source.code}", flush=True)

    with listener:
        try:
            if target.endpoints and target.token is not None:
                target.token.check()
            if target.tls is not None:
                target.tls.context()
            source = LocalSource(replace(target.address, own=False))
        except (KvorumError, OSError) as problem:
            fail(str(problem))
        asyncio.run(serve(source, listener, started))
