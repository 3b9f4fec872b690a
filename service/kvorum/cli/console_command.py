"""``kvorum console``."""

from __future__ import annotations

from typing import Annotated

import typer

from kvorum.cli.output import fail, usage_error

PORT = 8070


def console(
    url: Annotated[str, typer.Argument(metavar="URL", envvar="KVORUM_URL", help="As for kvorum.connect.")],
    *,
    port: Annotated[
        int | None, typer.Option("--port", help=f"Default: {PORT}, or else a free one.", min=0, max=65535)
    ] = None,
) -> None:
    """Show a database in a browser, on this machine, with the rights and the subspace of the URL."""
    import asyncio
    import socket
    from dataclasses import replace
    from pathlib import Path

    from kvorum.cli.encryption import tls, token, using
    from kvorum.console.local import HOST, LocalSource, serve
    from kvorum_client import KvorumError
    from kvorum_client.database.url import parse

    try:
        address = parse(url)
    except ValueError as problem:
        usage_error(str(problem))
    if address.directory is not None and not (Path(address.directory) / "node_0").is_dir():
        fail(f"there is no database in {address.directory}")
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

    with listener, using(address):
        try:
            if address.endpoints and (who := token()) is not None:
                who.check()
            if (files := tls()) is not None:
                files.context()
            source = LocalSource(replace(address, tls=files, own=False))
        except (KvorumError, OSError) as problem:
            fail(str(problem))
        asyncio.run(serve(source, listener, started))
