"""Declares the sub-commands for users, roles and grants."""

from __future__ import annotations

from typing import Annotated

import typer

from kvorum.cli.options import LOCALHOST, Endpoints, HttpEndpoints, Output
from kvorum.cli.output import OutputFormat

access = typer.Typer(
    help="Whether the cluster asks who somebody is, and what they may do: show, close, open.", no_args_is_help=True
)
user = typer.Typer(help="Users, who prove who they are: list, add, token, end-tokens, remove.", no_args_is_help=True)
role = typer.Typer(help="Roles, whose rights many users can have: add, remove.", no_args_is_help=True)

Name = Annotated[str, typer.Argument(help="Its name.")]
Who = Annotated[str, typer.Argument(help="A user, a role, or anonymous for everybody.")]
RightName = Annotated[str | None, typer.Argument(metavar="[read|write|backup|admin]", help="What is allowed.")]
Where = Annotated[
    str | None,
    typer.Argument(
        help="Part of the database as in a URL, for example app or app/orders, with all below it: * is no wildcard. "
        "For backup and admin leave it out."
    ),
]
RoleName = Annotated[str | None, typer.Option("--role", help="All that this role may do, instead of a right.")]
Prefix = Annotated[str | None, typer.Option("--prefix", help="Instead of a part: all keys that begin like this.")]
Everything = Annotated[bool, typer.Option("--everything", help="Instead of a part: all keys.")]
CertificateName = Annotated[
    str | None,
    typer.Option("--certificate", help="Instead of a token: whoever connects with a certificate for this name."),
]
AccountName = Annotated[
    str | None,
    typer.Option("--service-account", metavar="NAMESPACE/NAME", help="Instead of a token: pods with this one."),
]
FamilyName = Annotated[str | None, typer.Option("--family", "-f", help="Only in this column family; else in all.")]


@access.command("show")
def show(
    *, endpoints: Endpoints = LOCALHOST, http_endpoints: HttpEndpoints = None, output: Output = OutputFormat.TEXT
) -> None:
    """Say whether the cluster is closed, and list users, roles and their rights."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).show()


@access.command("close")
def close(
    *, endpoints: Endpoints = LOCALHOST, http_endpoints: HttpEndpoints = None, output: Output = OutputFormat.TEXT
) -> None:
    """Refuse whatever no grant allows. Without an administrator, make the user admin and print its token."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).close()


@access.command("open")
def open_all(
    *, endpoints: Endpoints = LOCALHOST, http_endpoints: HttpEndpoints = None, output: Output = OutputFormat.TEXT
) -> None:
    """Let everybody who reaches the cluster do everything again; users and roles are kept."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).open()


@user.command("list")
def list_users(
    *, endpoints: Endpoints = LOCALHOST, http_endpoints: HttpEndpoints = None, output: Output = OutputFormat.TEXT
) -> None:
    """List users, roles and their rights."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).show()


@user.command("add")
def add_user(
    *,
    name: Name,
    certificate: CertificateName = None,
    service_account: AccountName = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Make a user and print its token, which nobody can see again. It has no rights yet: kvorum grant."""
    from kvorum.cli.access import AccessCommand

    command = AccessCommand(endpoints, http_endpoints, output)
    proofs = {"certificate": certificate, "service_account": service_account}
    given = {argument: value for argument, value in proofs.items() if value is not None}
    if given:
        command.change("/admin/users/add", name=name, **given)
    else:
        command.token("/admin/users/add", name)


@user.command("token")
def new_token(
    *,
    name: Name,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Print a new token of a user. The one before counts until kvorum user end-tokens, or until the next one."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).token("/admin/users/token", name)


@user.command("end-tokens")
def end_tokens(
    *,
    name: Name,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """End all tokens of a user but the newest one, on open connections too."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).change("/admin/users/end-tokens", name=name)


@user.command("remove")
def remove_user(
    *,
    name: Name,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Remove a user; its open connections have no rights any more."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).change("/admin/accounts/remove", name=name)


@role.command("add")
def add_role(
    *,
    name: Name,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Make a role: kvorum grant gives it rights, and gives it to users."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).change("/admin/roles/add", name=name)


@role.command("remove")
def remove_role(
    *,
    name: Name,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Remove a role; users lose what they had from it."""
    from kvorum.cli.access import AccessCommand

    AccessCommand(endpoints, http_endpoints, output).change("/admin/accounts/remove", name=name)


def grant(
    *,
    who: Who,
    right: RightName = None,
    where: Where = None,
    role: RoleName = None,
    prefix: Prefix = None,
    everything: Everything = False,
    family: FamilyName = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Allow a user or role something: kvorum grant ana read app, kvorum grant ana --role readers."""
    from kvorum.cli.access import AccessCommand, check_place, grant_of

    check_place(where, prefix)
    arguments = grant_of(who, right, where, role=role, prefix=prefix, everything=everything, family=family)
    AccessCommand(endpoints, http_endpoints, output).change("/admin/grants/add", **arguments)


def revoke(
    *,
    who: Who,
    right: RightName = None,
    where: Where = None,
    role: RoleName = None,
    prefix: Prefix = None,
    everything: Everything = False,
    family: FamilyName = None,
    endpoints: Endpoints = LOCALHOST,
    http_endpoints: HttpEndpoints = None,
    output: Output = OutputFormat.TEXT,
) -> None:
    """Take back what kvorum grant has given, with the same arguments; it ends on open connections too."""
    from kvorum.cli.access import AccessCommand, grant_of

    arguments = grant_of(who, right, where, role=role, prefix=prefix, everything=everything, family=family)
    AccessCommand(endpoints, http_endpoints, output).change("/admin/grants/remove", **arguments)
