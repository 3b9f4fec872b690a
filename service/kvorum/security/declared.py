"""
Declared users: what a file asks for, and the change that brings a cluster there.

A declared user belongs to the file as a whole. All other accounts were made by hand, and the file never takes anything
from them.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote

from kvorum.config.access_file import read_access_file, read_token
from kvorum.core.operations import DEFAULT_FAMILY, DEFAULT_FAMILY_NAME
from kvorum.security.accounts import ANONYMOUS, DECLARED, Account, Grant, Right, hash_of
from kvorum.security.changes import CERTIFICATE_NAME, FORMS, SERVICE_ACCOUNT, Changed, check_name
from kvorum_idl.values import BEHIND_ALL

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from kvorum.config.access_file import GrantEntry, UserEntry
    from kvorum.security.changes import Known

_PROOFS: Final = ("tokens", "certificates", "service_accounts")

_UNPLACED: Final = frozenset((Right.ADMIN, Right.BACKUP))


class Declared(NamedTuple):
    """What a file asks for."""

    users: Mapping[str, Account]
    closed: bool
    unread: Mapping[str, str]
    """Users with a token file that cannot be used, and why. They keep the tokens that they have."""
    ca_config_maps: tuple[str, ...]


def read_declared(path: Path) -> Declared:
    """
    Read a declaration and its tokens.

    Raises:
        ValueError: Nothing of it can be applied; the text names the file and the entry.
    """
    users, unread = {}, {}
    try:
        file = read_access_file(path)
        for name, entry in file.users.items():
            users[name] = _account(name, entry)
    except ValueError as problem:
        msg = f"{path}: {problem}"
        raise ValueError(msg) from None
    for name, entry in file.users.items():
        tokens = []
        for number, token_file in enumerate(entry.token_files):
            try:
                tokens.append(hash_of(read_token(path.parent / token_file)))
            except ValueError as problem:
                unread[name] = f"users.{name}.token_files[{number}]: {problem}"
        users[name] = users[name]._replace(tokens=tuple(tokens))
    return Declared(users, file.closed, unread, tuple(file.ca_config_maps))


def _account(name: str, entry: UserEntry) -> Account:
    check_name(name)
    for kind, form, shown in (
        ("service_account", SERVICE_ACCOUNT, entry.service_accounts),
        ("certificate", CERTIFICATE_NAME, entry.certificates),
    ):
        for number, proof in enumerate(shown):
            if not form.fullmatch(proof):
                msg = f"users.{name}.{kind}s[{number}] is not valid: {FORMS[kind]}"
                raise ValueError(msg)
    grants: list[Grant] = []
    for number, grant in enumerate(entry.grants):
        try:
            grants += _grants(grant)
        except ValueError as problem:
            msg = f"users.{name}.grants[{number}]: {problem}"
            raise ValueError(msg) from None
    proven = entry.service_accounts or entry.certificates or entry.token_files
    if name == ANONYMOUS and (proven or any(grant.right in _UNPLACED for grant in grants)):
        msg = f"users.{name} is everybody, who can be given read and write, and nothing else"
        raise ValueError(msg)
    return Account(
        grants=tuple(dict.fromkeys(grants)),
        roles=(DECLARED,),
        certificates=tuple(entry.certificates),
        service_accounts=tuple(entry.service_accounts),
    )


def _grants(entry: GrantEntry) -> list[Grant]:
    places = (entry.subspace is not None) + (entry.prefix is not None) + entry.everything
    if _UNPLACED.intersection(entry.rights):
        if places or entry.family or len(entry.rights) > 1:
            msg = "admin and backup hold everywhere: each stands alone in its grant"
            raise ValueError(msg)
        return [Grant(entry.rights[0])]
    if places != 1:
        msg = "name one of subspace, prefix, or everything = true"
        raise ValueError(msg)
    begin, end = b"", None
    if entry.prefix is not None:
        begin = entry.prefix.encode()
        end = begin[:-1] + bytes((begin[-1] + 1,))  # UTF-8 has no byte 0xff
    elif entry.subspace is not None:
        begin = _stem(entry.subspace)
        end = begin + BEHIND_ALL
    family = None if entry.family is None else entry.family.encode()
    return [
        Grant(right, DEFAULT_FAMILY if family == DEFAULT_FAMILY_NAME else family, begin, end) for right in entry.rights
    ]


def _stem(subspace: str) -> bytes:
    """How the keys of a subspace begin: its parts as a tuple of strings, as the client packs it."""
    parts = [part for part in subspace.split("/") if part]
    if not parts or not subspace.isprintable() or re.search(r"[ *?\"'“”]|://", subspace):
        msg = (
            "a subspace is the path of a URL, as in shop/eu, and includes all below it: no host, no wildcard, and "
            "%20 for a space. For all keys write everything = true"
        )
        raise ValueError(msg)
    return b"".join(b"\x02" + unquote(part).encode().replace(b"\x00", b"\x00\xff") + b"\x00" for part in parts)


def reconciled(declared: Declared, known: Known) -> tuple[Changed, list[str]]:
    """The change that applies a declaration, and what of it cannot be applied. With any of that, it closes nothing."""
    problems = list(declared.unread.values())
    wanted: dict[str, Account] = {}
    for name, user in declared.users.items():
        present = known.accounts.get(name, Account())
        if name in declared.unread:
            user = user._replace(tokens=tuple(dict.fromkeys((*present.tokens, *user.tokens))))  # noqa: PLW2901
        if DECLARED not in present.roles and (lost := _lost(present, user)):
            problems.append(f"users.{name} was made by hand, and would lose {lost}: declare all of it, or remove it")
        else:
            wanted[name] = user
    by_hand = {name: each for name, each in known.accounts.items() if name not in wanted and DECLARED not in each.roles}
    for kind in _PROOFS:
        owners = {proof: name for name, account in by_hand.items() for proof in getattr(account, kind)}
        # Whoever has a proof keeps it, so that a second entry cannot take it from a running program.
        for name in wanted.keys() & known.accounts.keys():
            owners |= dict.fromkeys({*getattr(wanted[name], kind)} & {*getattr(known.accounts[name], kind)}, name)
        for name, user in wanted.items():
            proofs = dict.fromkeys(getattr(user, kind))
            for proof in list(proofs):
                if (owner := owners.setdefault(proof, name)) != name:
                    problems.append(
                        f"users.{name}: {'a token' if kind == 'tokens' else proof} is the user {owner} already"
                    )
                    del proofs[proof]
            wanted[name] = user._replace(**{kind: tuple(proofs)})  # type: ignore[arg-type]
    changes: dict[str, Account | None] = dict.fromkeys(known.accounts.keys() - by_hand.keys() - wanted.keys())
    changes |= {name: user for name, user in wanted.items() if user != known.accounts.get(name)}
    return Changed(changes, known.closed or (declared.closed and not problems), {}), problems


def _lost(present: Account, user: Account) -> str:
    """What an account has that a declared user lacks; empty if the declaration can take it over."""
    if present.role:
        return "its being a role"
    kinds = (kind for kind in ("grants", "roles", *_PROOFS) if {*getattr(present, kind)} - {*getattr(user, kind)})
    return " and ".join(kinds)


def check_by_hand(change: Changed, known: Known, declared: Declared) -> None:
    """
    Refuse what the declaration would undo.

    Raises:
        ValueError: The change is of that kind.
    """
    where = "in the file of [access] file, which the Helm chart makes of its values under access"
    for name in change.accounts:
        if DECLARED in known.accounts.get(name, Account()).roles:
            msg = f"{name} is declared: change it {where}"
            raise ValueError(msg)
    if declared.closed and known.closed and not change.closed:
        msg = f"the cluster is declared closed: first change that {where}"
        raise ValueError(msg)
