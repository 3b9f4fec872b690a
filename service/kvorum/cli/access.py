"""``kvorum access``, ``user``, ``role``, ``grant`` and ``revoke``: who may do what."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any, Final
from urllib.parse import unquote

import typer

from kvorum.admin.client import AdminError
from kvorum.cli.declare import command
from kvorum.cli.http_ports import end, http_endpoints
from kvorum.cli.nodes import Asked
from kvorum.cli.one_cluster import different_clusters, pages_at
from kvorum.cli.output import fail, note, print_json, usage_error
from kvorum.cli.target import Target, cluster
from kvorum.config.exposure import UNPROVEN_PEERS
from kvorum_client._base.arguments import end_of_prefix
from kvorum_client._base.hiding import hide_secrets
from kvorum_client.database.opening.url import split, stray_in
from kvorum_client.subspace import BEHIND_ALL, Subspace
from kvorum_client.tuples import unpack

TIMEOUT_S: Final = 15.0
ANSWER_S: Final = TIMEOUT_S + 5.0

Name = Annotated[str, typer.Argument(help="The name of the user or role.")]
Who = Annotated[str, typer.Argument(help="A user, a role, or anonymous, which stands for everybody.")]
RightName = Annotated[str | None, typer.Argument(metavar="[read|write|backup|admin]", help="The permission.")]
Where = Annotated[
    str | None,
    typer.Argument(
        help=(
            "The subspace, written as the path of a URL: app or app/orders. The permission covers "
            "everything below the subspace. * is not a wildcard. The permissions backup and admin take "
            "no subspace."
        )
    ),
]
RoleName = Annotated[
    str | None, typer.Option("--role", help="A role with all its permissions, instead of one permission.")
]
Prefix = Annotated[str | None, typer.Option("--prefix", help="All keys with this prefix, instead of a subspace.")]
Everything = Annotated[bool, typer.Option("--everything", help="All keys, instead of a subspace.")]
CertificateName = Annotated[
    str | None,
    typer.Option("--certificate", help="Authenticate by a client certificate with this name, instead of a token."),
]
AccountName = Annotated[
    str | None,
    typer.Option(
        "--service-account",
        metavar="NAMESPACE/NAME",
        help="Authenticate pods by this service account, instead of a token.",
    ),
]
FamilyName = Annotated[
    str | None, typer.Option("--family", "-f", help="Only in this column family. Default: in all families.")
]


@command("access show", cluster())
def show(target: Target) -> None:
    """
    Show whether the cluster is closed, and list users, roles and their permissions.

    A closed cluster refuses every request that no grant allows.
    """
    _show(target)


@command("access close", cluster())
def close(target: Target) -> None:
    """
    Close the cluster: from now on, it refuses every request that no grant allows.

    If there is no administrator yet, the command creates the user admin and prints its token.
    """
    pages = sorted(_pages_of_members(target).items())
    if stopping := [f"node {node_id}" for node_id, page in pages if page.get("access", {}).get("may_close") is False]:
        fail(f"the cluster stays open, because {', '.join(stopping)} would stop: {UNPROVEN_PEERS}")
    _change(target, "access/close", "OK: closed")


def _pages_of_members(target: Target) -> dict[int, Mapping[str, Any]]:
    """The status pages of the given nodes, and of the other members at their default HTTP ports, by node id."""
    given = pages_at(http_endpoints(target.endpoints, target.http_endpoints), target.tls)
    if not given or different_clusters(given):
        return {}  # the change is refused for that
    view = max(given.values(), key=lambda page: page.get("applied_index", 0))
    ids = {page.get("node_id") for page in given.values()}
    others = [member["client_endpoint"] for member in view.get("members", ()) if member["node_id"] not in ids]
    pages = given | pages_at(Asked(replace(target, http_endpoints=None)).https(*others), target.tls)
    return {page.get("node_id", 0): page for page in pages.values() if page.get("cluster_id") == view.get("cluster_id")}


@command("access open", cluster())
def open_all(target: Target) -> None:
    """Open the cluster: everybody who reaches it may do everything again. Users and roles are kept."""
    _change(target, "access/open")


@command("user list", cluster())
def list_users(target: Target) -> None:
    """List users, roles and their permissions."""
    _show(target)


@command("user add", cluster())
def add_user(
    target: Target, name: Name, certificate: CertificateName = None, service_account: AccountName = None
) -> None:
    """
    Create a user and print its token. The token cannot be shown again.

    A new user has no permissions. Add them with kvorum grant.
    """
    proofs = {"certificate": certificate, "service_account": service_account}
    _change(target, "users/add", name=name, **{kind: proof for kind, proof in proofs.items() if proof is not None})


@command("user token", cluster())
def new_token(target: Target, name: Name) -> None:
    """
    Create a new token for a user and print it.

    The previous token stays valid until you run kvorum user end-tokens, or create the next token.
    """
    _change(target, "users/token", name=name)


@command("user end-tokens", cluster())
def end_tokens(target: Target, name: Name) -> None:
    """Revoke all tokens of a user except the newest. Open connections are affected too."""
    _change(target, "users/end-tokens", name=name)


@command("user remove", cluster())
def remove_user(target: Target, name: Name) -> None:
    """Remove a user. The user's open connections lose all permissions."""
    _change(target, "accounts/remove", name=name)


@command("role add", cluster())
def add_role(target: Target, name: Name) -> None:
    """Create a role. Use kvorum grant to give permissions to the role, and to give the role to users."""
    _change(target, "roles/add", name=name)


@command("role remove", cluster())
def remove_role(target: Target, name: Name) -> None:
    """Remove a role. Its users lose the permissions that the role gave them."""
    _change(target, "accounts/remove", name=name)


@command("grant", cluster())
def grant(
    target: Target,
    who: Who,
    right: RightName = None,
    where: Where = None,
    role: RoleName = None,
    prefix: Prefix = None,
    everything: Everything = False,
    family: FamilyName = None,
) -> None:
    """
    Give a permission to a user or role, or give a role to a user.

    Examples: kvorum grant ana read app, or kvorum grant ana --role readers.
    """
    check_place(where, prefix)
    arguments = grant_of(who, right, where, role=role, prefix=prefix, everything=everything, family=family)
    _change(target, "grants/add", **arguments)


@command("revoke", cluster())
def revoke(
    target: Target,
    who: Who,
    right: RightName = None,
    where: Where = None,
    role: RoleName = None,
    prefix: Prefix = None,
    everything: Everything = False,
    family: FamilyName = None,
) -> None:
    """Take back a grant. The arguments are those of kvorum grant. Open connections are affected too."""
    arguments = grant_of(who, right, where, role=role, prefix=prefix, everything=everything, family=family)
    _change(target, "grants/remove", **arguments)


def grant_of(
    who: str,
    right: str | None,
    where: str | None,
    *,
    role: str | None,
    prefix: str | None,
    everything: bool,
    family: str | None,
) -> dict[str, str]:
    """What a node needs to know of a grant; ends the command if the options do not fit together."""
    if role is not None:
        if right is not None or family is not None or prefix is not None or everything:
            usage_error("--role gives all that the role may do: leave out the right, and where it holds")
        return {"to": who, "role": role}
    if right is None:
        usage_error("name a right, read, write or admin, or a role with --role")
    places = (where is not None) + (prefix is not None) + everything
    if right in {"admin", "backup"}:
        if places or family is not None:
            why = "an administrator may do everything everywhere" if right == "admin" else "a backup holds everything"
            usage_error(f"{why}: leave out where")
        return {"to": who, "right": right}
    if places != 1:
        usage_error("name a part of the database, for example app, or --prefix KEYS, or --everything")
    found = {"to": who, "right": right} | ({} if family is None else {"family": family})
    if everything:
        return found
    if prefix is not None:
        begin, end = prefix.encode(), end_of_prefix(prefix.encode())
    else:
        path = tuple(unquote(part) for part in (where or "").split("/") if part)
        if not path:
            usage_error("the part of the database has no name; --everything means all keys")
        stem = Subspace(path).prefix
        begin, end = stem, stem + BEHIND_ALL
    return found | {"begin": begin.hex()} | ({} if end is None else {"end": end.hex()})


def check_place(where: str | None, prefix: str | None) -> None:
    """End the command, or warn, if a grant would be for other keys than it seems to name."""
    if prefix and "*" in prefix:
        note(f"* is no wildcard: this grant is for keys that begin with exactly {prefix!r}")
    elif prefix and (stray := stray_in(prefix)):
        note(f"the prefix {prefix!r} has {stray}, which counts as part of the keys")
    if where is not None:
        _check_subspace(where)


def _check_subspace(where: str) -> None:
    if "://" in where:
        path = split(hide_secrets(where)).path.strip("/")
        usage_error(f"leave out the host: {path}" if path else "the URL names no part; --everything means all keys")
    if "*" in where:
        usage_error(
            "* is no wildcard. A grant for app holds for all keys below it, --prefix user: for all bytes that begin "
            "like this, and --everything for all keys. If the * belongs to the name, write %2A"
        )
    if re.search(r"\?\w+=", where):
        usage_error(f"leave out the options of the URL: {where.partition('?')[0]}")
    for part in where.split("/"):
        if stray := stray_in(part):
            usage_error(f"{part!r} has {stray}: remove that, or write it as in a URL, such as %20 for a space")
    if re.search("[,;]", where):
        usage_error("a grant takes no list: give one for each subspace. In a name, write %2C for , and %3B for ;")


def _show(target: Target) -> None:
    try:
        document = target.admin(ANSWER_S).get("/admin/accounts")
    except AdminError as problem:
        end(problem, change=False)
    if target.json:
        print_json(document)
        return
    if document["closed"]:
        print("closed: a request needs a right")
    else:
        print("open: everybody may do everything; kvorum access close changes that")
    for account in document["accounts"]:
        kind = "role" if account["role"] else "user"
        rights = [describe(grant) for grant in account["grants"]]
        rights += [f"the role {name}" for name in account["roles"]]
        proofs = [f"is the ServiceAccount {name}" for name in account.get("service_accounts", ())]
        proofs += [f"has the certificate of {name}" for name in account.get("certificates", ())]
        for line in [*(["is declared"] if account.get("declared") else ()), *proofs, *(rights or ["no rights"])]:
            print(f"{kind}\t{account['name']}\t{line}")


def _change(target: Target, path: str, done: str = "OK", **arguments: str) -> None:
    """Ask for a change, and print the token if the answer has a new one."""
    try:
        document = target.admin(ANSWER_S).post(f"/admin/{path}", {**arguments, "timeout_s": TIMEOUT_S})
    except AdminError as problem:
        end(problem, change=True)
    if "token" in document and not target.json:
        print(f"token of {document['user']}; keep it safe, it is not shown again:", file=sys.stderr)
    target.print(document.get("token", done), document)


def describe(grant: Mapping[str, Any]) -> str:
    """A grant as a person would name it."""
    right, family = grant["right"], grant["family"]
    if right in {"admin", "backup"}:
        return str(right)
    begin = bytes.fromhex(grant["begin"])
    behind = None if grant["end"] is None else bytes.fromhex(grant["end"])
    suffix = "" if family is None else f" in family {family}"
    if not begin and behind is None:
        return f"{right} everything{suffix}"
    if behind == begin + BEHIND_ALL:
        try:
            return f"{right} {'/'.join(map(str, unpack(begin)))}{suffix}"
        except ValueError:
            pass  # somebody has given a range that only looks alike
    if behind == end_of_prefix(begin):
        return f"{right} keys that begin with {begin!r}{suffix}"
    return f"{right} keys from {begin!r} to {behind!r}{suffix}"
