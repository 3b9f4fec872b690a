"""``kvorum access``, ``user``, ``role``, ``grant`` and ``revoke``: who may do what."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from kvorum.cli.admin_client import AdminClient, AdminError, end, http_endpoints
from kvorum.cli.output import OutputFormat, note, print_json, usage_error
from kvorum_client.database.url import split, stray_in
from kvorum_client.subspace import BEHIND_ALL, Subspace
from kvorum_client.tuples import unpack
from kvorum_client.watch import end_of_prefix

if TYPE_CHECKING:
    from collections.abc import Mapping

TIMEOUT_S: Final = 15.0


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
    if where is None:
        return
    if "://" in where:
        path = split(where).path.strip("/")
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


class AccessCommand:
    """One command, with the nodes it asks."""

    def __init__(self, endpoints: str, https: str | None, output: OutputFormat) -> None:
        self._client = AdminClient(http_endpoints(endpoints, https), TIMEOUT_S + 5.0)
        self._json = output is OutputFormat.JSON

    def show(self) -> None:
        """Print all that there is, one grant a line."""
        try:
            document = self._client.get("/admin/accounts")
        except AdminError as problem:
            end(problem, change=False)
        if self._json:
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

    def close(self) -> None:
        """Close the cluster; print the token of its first administrator if it is made now."""
        document = self._post("/admin/access/close", {})
        if "token" in document:
            self._print_token(document)
        elif self._json:
            print_json(document)
        else:
            print("OK: closed")

    def open(self) -> None:
        """Enforce no rights any more."""
        self.change("/admin/access/open")

    def token(self, path: str, name: str) -> None:
        """Ask for a token and print it."""
        self._print_token(self._post(path, {"name": name}))

    def change(self, path: str, **arguments: str) -> None:
        """Ask for a change that answers nothing of interest."""
        document = self._post(path, arguments)
        print_json(document) if self._json else print("OK")

    def _print_token(self, document: Mapping[str, Any]) -> None:
        if self._json:
            print_json(document)
            return
        print(f"token of {document['user']}; keep it safe, it is not shown again:", file=sys.stderr)
        print(document["token"])

    def _post(self, path: str, arguments: Mapping[str, object]) -> dict[str, Any]:
        try:
            return self._client.post(path, {**arguments, "timeout_s": TIMEOUT_S})
        except AdminError as problem:
            end(problem, change=True)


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
