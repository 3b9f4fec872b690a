"""Declares the basic commands; ``*_commands.py`` have the others. Each imports what it needs only when called."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer.core import TyperGroup

from kvorum.cli.access_commands import access, grant, revoke, role, user
from kvorum.cli.console_command import console
from kvorum.cli.export_commands import export, import_keys
from kvorum.cli.lease_commands import lease
from kvorum.cli.lock_command import LockCommand, lock
from kvorum.cli.operator_commands import leader, member
from kvorum.cli.options import LOCALHOST, Endpoints, HttpEndpoints, Output, Timeout
from kvorum.cli.output import OutputFormat, usage_error
from kvorum.cli.queue_commands import queue
from kvorum.cli.snapshot_commands import snapshot
from kvorum.cli.url_option import with_url
from kvorum.config.compat import like_first_release
from kvorum.core import algorithms, engines
from kvorum.core.errors import StartupError
from kvorum.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from kvorum.cli.keys import KeyCommand
    from kvorum.cli.program_keys import ProgramKeyCommand


_NEWER_CODES = (ExitCode.NO_KEY, ExitCode.NO_CLUSTER, ExitCode.UNKNOWN, ExitCode.INCOMPLETE)
"""Release 0.1 ended with 1 in all these cases."""


class _Commands(TyperGroup):
    """Gives the exit codes of 0.1 on request, and tells a user who wrote a TLS option too late where it belongs."""

    def invoke(self, ctx: Any) -> Any:
        try:
            first_release = like_first_release()
        except StartupError as problem:
            usage_error(str(problem))
        try:
            return super().invoke(ctx)
        except SystemExit as end:
            if first_release and end.code in _NEWER_CODES:
                end.code = ExitCode.FAILED
            raise
        except typer.TyperException as problem:
            option = getattr(problem, "option_name", None)
            if option in {"--ca-file", "--cert-file", "--key-file"}:
                usage_error(f"write {option} before the command: kvorum {option} FILE {ctx.invoked_subcommand} ...")
            raise


app = typer.Typer(
    cls=_Commands,
    help="kvorum: a transactional key-value store kept by Raft consensus.",
    no_args_is_help=True,
    add_completion=False,
    context_settings={"help_option_names": ["-h", "--help"]},
    pretty_exceptions_enable=False,
)
wal = typer.Typer(help="A node's consensus log: inspect, cut or repair it.", no_args_is_help=True)
app.add_typer(member, name="member")
app.add_typer(leader, name="leader")
app.add_typer(snapshot, name="snapshot")
app.add_typer(lease, name="lease")
app.add_typer(queue, name="queue")
app.add_typer(wal, name="wal")
app.add_typer(access, name="access")
app.add_typer(user, name="user")
app.add_typer(role, name="role")
app.command()(grant)
app.command()(revoke)
app.command(cls=LockCommand)(lock)
app.command()(console)
app.command()(export)
app.command("import")(import_keys)


def _version_asked(asked: bool) -> None:
    if asked:
        version()
        raise typer.Exit


@app.callback()
def encrypt(
    *,
    _version: Annotated[
        bool, typer.Option("--version", help="Print kvorum's version.", callback=_version_asked)
    ] = False,
    ca_file: Annotated[
        Path | None,
        typer.Option(
            "--ca-file", help="Connect to nodes with TLS, and trust the CAs in this file.", show_default=False
        ),
    ] = None,
    cert_file: Annotated[Path | None, typer.Option("--cert-file", help="Certificate to show to them.")] = None,
    key_file: Annotated[Path | None, typer.Option("--key-file", help="Its key.")] = None,
) -> None:
    """
    kvorum: a transactional key-value store kept by Raft consensus.

    KVORUM_TLS__CA_FILE, KVORUM_TLS__CERT_FILE and KVORUM_TLS__KEY_FILE stand for the options.

    KVORUM_COMPAT=0.1 gives the escapes, output and exit codes of that release.
    """
    if ca_file is not None or cert_file is not None or key_file is not None:
        from kvorum.cli.encryption import use_files

        use_files(ca_file=ca_file, cert_file=cert_file, key_file=key_file)


Key = Annotated[str, typer.Argument(help="The key. Write -- before one that begins with -.")]
Hex = Annotated[bool, typer.Option("--hex", help="Keys and values are hexadecimal: arguments, stdin and output.")]
Base64 = Annotated[bool, typer.Option("--base64", help="Keys and values are base64: arguments, stdin and output.")]
Url = Annotated[
    str | None,
    typer.Option(
        "--url",
        "-u",
        metavar="URL",
        help="The keys and values of programs that call kvorum.connect(URL), instead of bytes. A key is a string, or "
        "a tuple as in Python: \"('user', 42)\". A value is JSON, or else a string.",
    ),
]
Family = Annotated[str | None, typer.Option("--family", "-f", help="Column family; the default one if absent.")]
Consistency = Annotated[
    str | None,
    typer.Option(
        "--consistency",
        help="Consistency: read_index (linearizable), leader or local; default: as the node is configured.",
    ),
]


@app.command()
def serve(
    *,
    port: Annotated[
        int | None, typer.Option("--port", "-p", help="Client port; THRIFT_PORT wins.", min=1, max=65535)
    ] = None,
    config: Annotated[Path | None, typer.Option("--config", "-c", help="TOML configuration file.")] = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="This node's index in replica_endpoints.", min=0)
    ] = None,
    db_path: Annotated[Path | None, typer.Option("--db-path", "-d", help="Data directory, used as it is.")] = None,
    log_dir: Annotated[
        Path | None, typer.Option("--log-dir", help="Directory for log files; default logs; - for none.")
    ] = None,
    http_port: Annotated[
        int | None,
        typer.Option("--http-port", help="Port of metrics and health; default client port - 1000.", min=1, max=65535),
    ] = None,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Log at debug level.")] = False,
    form_without: Annotated[
        list[int] | None,
        typer.Option(
            "--form-without",
            help="On the first node of a new cluster: form it without this node, which will never start. Any data on "
            "it is given up. May be repeated, for less than half of the nodes.",
        ),
    ] = None,
) -> None:
    """
    Run one node until SIGTERM.

    Without a configuration file, the node runs alone on port 9090, with its data below the current directory. Peers use
    the client port - 2000.
    """
    from kvorum.cli.serve import serve as run_node

    run_node(
        port=port,
        config=config,
        node_id=node_id,
        db_path=db_path,
        log_dir=log_dir,
        http_port=http_port,
        verbose=verbose,
        form_without=tuple(form_without or ()),
    )


@app.command("check-config")
def check_config(
    *,
    config: Annotated[Path | None, typer.Option("--config", "-c", help="TOML configuration file.")] = None,
    node_id: Annotated[
        int | None, typer.Option("--node-id", "-n", help="The node's index in replica_endpoints.", min=0)
    ] = None,
) -> None:
    """
    Check whether a node could start with this file and environment; nothing is started or written.

    Its data directory is looked at too, except for a pod: the check may run without the pod's volume.
    """
    from kvorum.cli.serve import check_config as run_check

    run_check(config, node_id)


@app.command()
def certificates(
    names: Annotated[list[str], typer.Argument(help="Names and addresses for the certificate.")],
    *,
    secret: Annotated[str, typer.Option("--secret", help="The Secret for the certificate.")],
    ca_secret: Annotated[str, typer.Option("--ca-secret", help="The Secret for the CA that signs it.")],
) -> None:
    """Keep a certificate in a Secret of Kubernetes: make what is missing, and renew it. The Helm chart runs this."""
    from kvorum.cli.certificates import keep

    keep(secret, ca_secret, names)


@app.command()
def status(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Show the role, term and progress of all members; one endpoint is enough to find them.

    Exit code 4 if there is no leader or its disk is full, 1 if the nodes belong to different clusters.
    """
    from kvorum.cli.status import show_status

    show_status(endpoints, http_endpoints, output)


@app.command()
def verify(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Compare the data of all members by a hash at one applied index; one endpoint is enough to find them.

    Exit code 1 if they differ, 6 if not every member could be asked.
    """
    from kvorum.cli.verify import verify as run_verify

    run_verify(endpoints, http_endpoints, output)


@app.command()
def check(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Annotated[
        float,
        typer.Option(
            "--timeout", help="Seconds to wait for a leader, and then for reads and writes.", min=0.1, max=600.0
        ),
    ] = 15.0,
    access: Annotated[
        bool,
        typer.Option(
            "--access", help="Also fail if the cluster should be closed and is open, or lacks declared users."
        ),
    ] = False,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Write a key through every voter, and read it through all others; one endpoint is enough to find them."""
    from kvorum.cli.check import check as run_check

    run_check(endpoints, http_endpoints, timeout, output, access=access)


def _key_command(
    url: str | None,
    endpoints: str,
    family: str | None,
    timeout_s: float,
    output: OutputFormat,
    *,
    as_hex: bool,
    as_base64: bool,
) -> KeyCommand | ProgramKeyCommand:
    """The command in bytes, or in what programs write if there is a URL."""
    if url is None:
        from kvorum.cli.keys import FirstReleaseKeyCommand, KeyCommand

        kind = FirstReleaseKeyCommand if like_first_release() else KeyCommand
        return kind(endpoints, as_hex=as_hex, as_base64=as_base64, timeout_s=timeout_s, output=output, family=family)
    if as_hex or as_base64 or family is not None:
        usage_error("--hex, --base64 and --family are for keys in bytes: leave them out with --url")
    from kvorum.cli.program_keys import ProgramKeyCommand

    return ProgramKeyCommand(url, timeout_s=timeout_s, output=output)


@app.command()
def get(
    *,
    key: Key,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    family: Family = None,
    consistency: Consistency = None,
    hexadecimal: Hex = False,
    base64: Base64 = False,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Print the value of a key, byte for byte; exit code 3 if there is no such key.

    A terminal gets escapes for bytes that are not printable.

    With -o json, "encoding" says how key and value are encoded: utf-8, or base64 if one of them is not UTF-8.
    """
    command = _key_command(url, endpoints, family, timeout, output, as_hex=hexadecimal, as_base64=base64)
    command.get(key, consistency)


@app.command("set")
def set_key(
    *,
    key: Key,
    value: Annotated[
        str,
        typer.Argument(
            help="The value, taken as it is; - for what stdin holds. Write -- before one like -5: kvorum set n -- -5"
        ),
    ],
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    family: Family = None,
    ttl: Annotated[
        float | None, typer.Option("--ttl", help="Delete it after so many seconds, unless somebody writes it before.")
    ] = None,
    lease_id: Annotated[int | None, typer.Option("--lease", help="Delete it when this lease ends, likewise.")] = None,
    hexadecimal: Hex = False,
    base64: Base64 = False,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Write a key. Exit code 0 means that it is on the disks of a majority."""
    command = _key_command(url, endpoints, family, timeout, output, as_hex=hexadecimal, as_base64=base64)
    command.set(key, value, lease=lease_id, ttl_s=ttl)


@app.command()
def delete(
    *,
    key: Annotated[
        str | None, typer.Argument(help="The key, unless a range is given. Write -- before one that begins with -.")
    ] = None,
    prefix: Annotated[str | None, typer.Option("--prefix", help="Delete all keys that begin like this.")] = None,
    span: Annotated[
        tuple[str, str] | None,
        typer.Option("--range", metavar="BEGIN END", help="Delete all keys from BEGIN up to but without END."),
    ] = None,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    family: Family = None,
    hexadecimal: Hex = False,
    base64: Base64 = False,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Delete a key, or all keys of a range at one moment, however many they are; a missing key is no error."""
    command = _key_command(url, endpoints, family, timeout, output, as_hex=hexadecimal, as_base64=base64)
    command.delete(key, prefix, span)


@app.command("range")
def range_(
    *,
    begin: Annotated[
        str,
        typer.Argument(help="First key, inclusive; absent: from the start. Write -- before one that begins with -."),
    ] = "",
    end: Annotated[str | None, typer.Argument(help="Last key, exclusive; absent: \\xff.")] = None,
    prefix: Annotated[
        str | None, typer.Option("--prefix", help="All keys that begin like this; without BEGIN and END.")
    ] = None,
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    family: Family = None,
    limit: Annotated[int, typer.Option("--limit", "-l", help="Most pairs to print; 0: all.", min=0)] = 0,
    reverse: Annotated[bool, typer.Option("--reverse", "-r", help="In descending order.")] = False,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Print no values.")] = False,
    consistency: Consistency = None,
    hexadecimal: Hex = False,
    base64: Base64 = False,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Print keys and values of a range, one pair a line: key, tab, value.

    Where they may hold tabs or line breaks, --hex, --base64 or -o json keep them apart; "encoding" is as with get.
    """
    command = _key_command(url, endpoints, family, timeout, output, as_hex=hexadecimal, as_base64=base64)
    command.range(begin, end, prefix, limit=limit, reverse=reverse, keys_only=keys_only, consistency=consistency)


@app.command()
def watch(
    *,
    prefix: Annotated[
        str,
        typer.Argument(help="Keys that begin like this; absent: all. Write -- before one that begins with -."),
    ] = "",
    url: Url = None,
    endpoints: Endpoints = LOCALHOST,
    family: Family = None,
    from_version: Annotated[
        int | None,
        typer.Option("--from-version", help="Print what has changed since this version too, as -o json names it."),
    ] = None,
    hexadecimal: Hex = False,
    base64: Base64 = False,
    timeout: Timeout = 15.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """
    Print changes as they come, one a line, until Ctrl-C: set, tab, key, tab, value; or delete, tab, key.

    A range that was deleted at once is one line: clear, tab, first key, tab, the key after the last one.

    With -o json each line is an object; "encoding" is as with get. It goes on at another node when one fails.
    """
    command = _key_command(url, endpoints, family, timeout, output, as_hex=hexadecimal, as_base64=base64)
    command.watch(prefix, from_version)


@app.command()
def demo(
    *,
    writes: Annotated[int, typer.Option("--writes", help="Keys to write.", min=100, max=10_000_000)] = 10_000,
    writers: Annotated[int, typer.Option("--writers", help="Writers at the same time.", min=1, max=1000)] = 32,
    algorithm: Annotated[
        str, typer.Option("--algorithm", help=f"Consensus algorithm: {', '.join(algorithms.ALGORITHMS)}.")
    ] = algorithms.DEFAULT,
    keep: Annotated[bool, typer.Option("--keep", help="Leave the three nodes running afterwards.")] = False,
    engine: Annotated[
        str, typer.Option("--engine", help=f"Storage engine: {', '.join(engines.ENGINES)}.")
    ] = engines.DEFAULT,
) -> None:
    """Start three nodes, write while the leader is killed and restarted, and check that nothing was lost."""
    from kvorum.cli.demo import run_demo

    run_demo(writes=writes, writers=writers, algorithm=algorithm, engine=engine, keep=keep)


@app.command()
def version() -> None:
    """Print kvorum's version."""
    import kvorum

    print(kvorum.__version__)


@wal.command("inspect")
def inspect_wal(
    *,
    directory: Annotated[Path, typer.Argument(help="The log directory: log below a node's data directory.")],
    output: Output = OutputFormat.TEXT,
) -> None:
    """Show what a log directory holds: segments, entries, terms, votes, and any damage."""
    from kvorum.cli.wal import inspect

    inspect(directory, output)


@wal.command("repair")
def repair_wal(
    *,
    directory: Annotated[Path, typer.Argument(help="The log directory: log below a node's data directory.")],
    drop_last_group: Annotated[
        bool, typer.Option("--drop-last-group", help="Give up what it holds: a vote, or acknowledged writes.")
    ] = False,
) -> None:
    """Cut off the damaged end of a node's log, if no majority is left from which to rebuild the node."""
    from kvorum.cli.wal import repair

    repair(directory, drop_last_group=drop_last_group)


@wal.command("compact")
def compact_wal(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds for each node.", min=0.1, max=600.0)] = 30.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Cut the logs of the given nodes as far as possible now; nodes also do this by themselves."""
    from kvorum.cli.members import compact_logs

    compact_logs(endpoints, http_endpoints, timeout, output)


@app.command()
def reclaim(
    *,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    timeout: Annotated[float, typer.Option("--timeout", help="Seconds for each node.", min=0.1, max=600.0)] = 600.0,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Remove what is past retention from the disks of the given nodes now; they also do this by themselves."""
    from kvorum.cli.members import reclaim_space

    reclaim_space(endpoints, http_endpoints, timeout, output)


_EXIT_CODES = "\n".join(["Exit codes:", *(f"{code:>3}  {code.meaning}" for code in ExitCode)])
for _group in (app, member, leader, snapshot, lease, queue, wal, access, user, role):
    _group.info.epilog = _EXIT_CODES
    for _command in _group.registered_commands:
        _command.epilog = _EXIT_CODES
        _command.callback = _command.callback and with_url(_command.callback)
