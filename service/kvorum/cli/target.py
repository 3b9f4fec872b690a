"""What a command talks to and how it prints: `Target`, and the options from which it is made."""

from __future__ import annotations

import os
from dataclasses import dataclass, field, replace
from functools import cached_property
from inspect import Parameter
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

import typer

from kvorum.admin.client import AdminClient
from kvorum.admin.tunnels import TunnelGuard
from kvorum.cli._times import as_time
from kvorum.cli._typed_words import refuse_empty_variable, refuse_unknown_variables
from kvorum.cli.declare import Shared, option
from kvorum.cli.http_ports import http_endpoints
from kvorum.cli.one_cluster import must_name_one_cluster, must_serve_one_cluster
from kvorum.cli.output import OutputFormat, fail, print_json, read_endpoints, say_waiting, usage_error
from kvorum_client import KvorumClient, Tls, Token
from kvorum_idl.text import clean_path

if TYPE_CHECKING:
    from kvorum_client.database import AsyncDatabase
    from kvorum_client.database.opening.url import Address

LOCALHOST: Final = "localhost:9090"
TIMEOUT_S: Final = 15.0
_INSTEAD_OF_URL: Final = frozenset({"endpoints", "backup", "from_directory"})
"""The options that say where a command gets its data, as a URL does."""
POD_FILES: Final = Path("/var/run/secrets/kvorum")
"""A program's pod has the CA here. A node's pod also has the nodes' certificate, if that is an administrator's."""


@dataclass(frozen=True)
class Target:
    """The flags, the URL and the environment of one command, read once."""

    endpoints: str = LOCALHOST
    """As they were given; they are checked when they are used."""
    http_endpoints: str | None = None
    timeout: float = TIMEOUT_S
    output: OutputFormat = OutputFormat.TEXT
    tls: Tls | None = None
    """None: connections are plain."""
    token: Token | None = field(default_factory=Token.of_environment)
    address: Address | None = None
    """Of the URL, if there is one, with the timeout and the files above."""
    is_timeout_given: bool = False
    """Whether the timeout is from the flag or the URL, and not the command's default."""

    @classmethod
    def of(cls, context: typer.Context, url: str | None = None, **options: Any) -> Target:
        """A flag wins over every variable. A URL wins over the variables of certificates and tokens."""
        refuse_unknown_variables()
        typed = {name for name in context.params if _source(context, name) == "COMMANDLINE"}
        options["is_timeout_given"] = "timeout" in typed
        source = _chosen_source(context, typed)
        if source != "variables" and "http_endpoints" not in typed:
            options["http_endpoints"] = None  # those of the environment belong to its endpoints
        if url is None or source == "other flag":
            return cls(**options, tls=_tls_without_url(context))

        address = _address(context, url)
        if source == "url":
            options["endpoints"] = ",".join(address.endpoints)
        else:
            _must_share_a_node(address, options["endpoints"])
        return cls._with_url(address, context.find_root().params, options)

    @classmethod
    def _with_url(cls, address: Address, flags: dict[str, Any], options: dict[str, Any]) -> Target:
        from kvorum_client._sharing.relative_paths import holds_database

        if not options["is_timeout_given"] and address.timeout_s != TIMEOUT_S:
            options.update(timeout=address.timeout_s, is_timeout_given=True)
        if address.token_file:
            options["token"] = Token(file=address.token_file)
        options["tls"] = _tls(address, flags)
        address = replace(address, tls=options["tls"], timeout_s=options.get("timeout", TIMEOUT_S))
        return cls(**options, address=replace(address, keeps_version=holds_database(address.directory)))

    @property
    def json(self) -> bool:
        """Whether the output is JSON."""
        return self.output is OutputFormat.JSON

    @cached_property
    def guard(self) -> TunnelGuard | None:
        """The connector for members' addresses; None with TLS."""
        https = read_endpoints(self.http_endpoints) if self.http_endpoints else ()
        return None if self.tls else TunnelGuard(read_endpoints(self.endpoints), https)

    def client(self, endpoints: list[str] | None = None, **options: Any) -> KvorumClient:
        """A client of the cluster, or of some of its nodes."""
        if endpoints is None:
            endpoints, options["on_wait"] = read_endpoints(self.endpoints), say_waiting
        else:
            options["connector"] = self.guard
        return KvorumClient(endpoints, timeout_s=self.timeout, tls=self.tls, token=self.token, **options)

    def database(self, **changes: Any) -> AsyncDatabase:
        """The database of the URL, with these changes to its `Address`. Values are not decoded."""
        from kvorum_client.database.aio import open_database

        assert self.address is not None
        return open_database(replace(self.address, values="bytes", **changes), on_wait=say_waiting)

    def must_exist(self) -> None:
        """End the command where a program would make a new database."""
        directory = self.address and self.address.directory
        if directory and not (Path(directory) / "node_0").is_dir():
            fail(f"there is no database in {directory}")

    def admin(self, timeout_s: float, https: list[str] | None = None) -> AdminClient:
        """A client of the nodes' HTTP ports, or of some of them."""
        if not https and self.http_endpoints:
            must_serve_one_cluster(read_endpoints(self.http_endpoints), self.tls)
        elif not https:
            must_name_one_cluster(read_endpoints(self.endpoints), self.tls)
        https = https or http_endpoints(self.endpoints, self.http_endpoints)
        return AdminClient(https, timeout_s, self.tls, self.token)

    def print(self, text: object, document: object) -> None:
        """Print the result as a line or as JSON."""
        print_json(document) if self.json else print(text)


def _source(context: typer.Context, name: str) -> str:
    return getattr(context.get_parameter_source(name), "name", "")


def _chosen_source(context: typer.Context, typed: set[str]) -> Literal["url", "other flag", "variables"]:
    """What names the nodes: a URL alone, another flag, or the variables of endpoints with their default."""
    if {"url", "endpoints"} <= typed:
        usage_error("give --url or --endpoints, not both")
    if "url" in typed:
        return "url"
    if "url" not in context.params or typed & _INSTEAD_OF_URL:
        return "other flag"
    refuse_empty_variable("KVORUM_URL")
    if context.params["url"] is not None:
        return "variables" if _source(context, "endpoints") == "ENVIRONMENT" else "url"
    if "endpoints" in context.params:
        refuse_empty_variable("KVORUM_ENDPOINTS")
    return "variables"


def _address(context: typer.Context, url: str) -> Address:
    """Celery's settings name a directory with a prefix."""
    from kvorum_client.database.opening.url import parse

    try:
        address = parse(url.removeprefix("kvorum+"))
    except ValueError as problem:
        usage_error(str(problem))
    if "http_endpoints" in context.params and not address.endpoints:
        instead = "its directory node_0 with --from-directory" if "from_directory" in context.params else "--endpoints"
        usage_error(f"this command asks a cluster, and the URL names a database without a server; give {instead}")
    return address


def _must_share_a_node(address: Address, endpoints: str) -> None:
    if set(address.endpoints).isdisjoint(read_endpoints(endpoints)):
        usage_error("KVORUM_URL and KVORUM_ENDPOINTS name different nodes. Unset one, or give --url or --endpoints")


def _tls(address: Address, flags: dict[str, Any]) -> Tls | None:
    """The files of ``--ca-file`` and its like, else those of the URL, else those of the environment."""
    if address.tls is None:
        if address.endpoints and (flag := _tls_flag(flags)):
            usage_error(f"{flag} asks for TLS, but the URL has none. Write kvorums:// there, or give --endpoints")
        return None
    files = tls_of_environment()
    trusted = files if flags.get("ca_file") or address.tls.ca_file is None else address.tls
    own = files if flags.get("cert_file") or address.tls.cert_file is None else address.tls
    tls = Tls(trusted.ca_file, own.cert_file, own.key_file)
    return tls if address.token_file else _with_certificate_of_pod(tls)


def _tls_without_url(context: typer.Context) -> Tls | None:
    """Only a CA turns TLS on. A command that seems to lack it by mistake does not connect in plain text."""
    files = tls_of_environment()
    if not files.cert_file and _asks_own_node(context) and (pod := _tls_of_pod()):
        return _with_certificate_of_pod(Tls(pod.ca_file))
    if files.ca_file:
        return files
    if "endpoints" in context.params:
        refuse_empty_variable("KVORUM_TLS__CA_FILE")
        if flag := _tls_flag(context.find_root().params):
            usage_error(f"{flag} asks for TLS, but no CA is named. Add --ca-file, or give a URL with kvorums://")
    return None


def _asks_own_node(context: typer.Context) -> bool:
    """On its client port. Commands of the HTTP port need no certificate, and so work after it has expired."""
    is_default = _source(context, "endpoints").startswith("DEFAULT")
    uses_keys = "http_endpoints" not in context.params or context.command.name == "check"
    return is_default and uses_keys and not _tls_flag(context.find_root().params)


def _with_certificate_of_pod(tls: Tls) -> Tls:
    """
    Only for the pod's own CA: another cluster would refuse the certificate.

    Never beside a token: if that is invalid, a node goes by the certificate.
    """
    pod = _tls_of_pod()
    return pod if pod and tls == Tls(pod.ca_file) and Token.of_environment() is None else tls


def _tls_of_pod() -> Tls | None:
    ca, cert, key = (str(POD_FILES / name) for name in ("ca.crt", "tls.crt", "tls.key"))
    return Tls(ca, cert, key) if os.access(key, os.R_OK) else None


def _tls_flag(flags: dict[str, Any]) -> str | None:
    return next((f"--{name}-file" for name in ("ca", "cert", "key") if flags.get(f"{name}_file")), None)


def tls_of_environment() -> Tls:
    """The files that nodes read too; ``--ca-file`` and its like set these variables."""
    found = (os.environ.get(f"KVORUM_TLS__{name}_FILE", "") for name in ("CA", "CERT", "KEY"))
    return Tls(*(clean_path(each) or None for each in found))


def url_option(text: str, *, required: bool = False) -> Parameter:
    """``--url`` with this help."""
    kind, default = (str, Parameter.empty) if required else (str | None, None)
    return option("url", kind, default, "--url", "-u", metavar="URL", envvar="KVORUM_URL", help=text)


def timeout_option(default: float, text: str, most: float | None = 600.0) -> Parameter:
    """``--timeout`` with this help."""
    return option("timeout", float, default, "--timeout", help=text, **as_time(least=0.1, most=most))


ENDPOINTS: Final = option(
    "endpoints",
    str,
    LOCALHOST,
    "--endpoints",
    "-e",
    envvar="KVORUM_ENDPOINTS",
    help="The client endpoints of the nodes, as host:port separated by commas.",
)
TIMEOUT: Final = timeout_option(TIMEOUT_S, "Seconds that the command may take.", None)
OUTPUT: Final = option("output", OutputFormat, OutputFormat.TEXT, "--output", "-o", help="The output format.")
_CLUSTER_URL: Final = url_option(
    "Use the nodes, certificates and token of this URL, instead of --endpoints. The path of the URL is ignored."
)
_HTTP_ENDPOINTS: Final = option(
    "http_endpoints",
    str | None,
    None,
    "--http-endpoints",
    envvar="KVORUM_HTTP_ENDPOINTS",
    help="The HTTP endpoints of the nodes, in the same order. Default: the client port minus 1000.",
)


def target_from(*options: Parameter) -> Shared:
    """Gives a command these options, and a `Target` as its first argument."""
    return Shared(Target.of, options)


def cluster(*timeout: Parameter) -> Shared:
    """The same for a command that asks the nodes of a cluster, also over HTTP."""
    return target_from(_CLUSTER_URL, ENDPOINTS, _HTTP_ENDPOINTS, *timeout, OUTPUT)
