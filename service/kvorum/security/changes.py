"""What administrators change of users, roles and grants: each action makes new accounts out of the present ones."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvorum.core.operations import DEFAULT_FAMILY, DEFAULT_FAMILY_NAME
from kvorum.security.accounts import ANONYMOUS, DECLARED, NAME, RIGHTS, Account, Grant, Right, hash_of, new_token

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

FIRST_ADMINISTRATOR: Final = "admin"
"""The user that is made when a cluster is closed and has no administrator."""

TOKENS_MAX: Final = 2
"""Of one user: while programs change over to a new one, the one before still counts."""


CERTIFICATE_NAME: Final = re.compile(r"[^\s\x00-\x1f](?:[ -~]{0,251}[!-~])?")
SERVICE_ACCOUNT: Final = re.compile(r"[a-z0-9-]{1,63}/[a-z0-9.-]{1,253}")
FORMS: Final = {
    "certificate": "it is a name in a certificate, at most 253 characters",
    "service_account": "it has the form NAMESPACE/NAME",
}


class Known(NamedTuple):
    """What there is before an action."""

    accounts: Mapping[str, Account]
    closed: bool


class Changed(NamedTuple):
    """What an action comes to."""

    accounts: Mapping[str, Account | None]
    """Those that it changes; None: removed."""
    closed: bool
    answer: dict[str, Any]
    """For whoever asked; a token is in here and nowhere else."""


def changed(action: str, arguments: Mapping[str, Any], known: Known) -> Changed:
    """
    Carry out an action of `ACTIONS`.

    Raises:
        ValueError: It cannot be done; the text says why, and what to do.
    """
    make, names = ACTIONS[action]
    if unknown := sorted(set(arguments) - {*names, "timeout_s"}):
        msg = f"{unknown[0]!r} is not known; the names are {', '.join(names)}"
        raise ValueError(msg)
    for name, value in arguments.items():
        if name != "timeout_s" and not isinstance(value, str):
            msg = f"{name} must be a text"
            raise ValueError(msg)
    return make(dict(arguments), known)


def _close(_arguments: dict[str, str], known: Known) -> Changed:
    accounts = known.accounts
    if any(_is_admin(account, accounts) for account in accounts.values() if not account.role):
        return Changed({}, closed=True, answer={"closed": True})
    token = new_token()
    first = accounts.get(FIRST_ADMINISTRATOR, Account())
    if first.role:
        msg = f"no user is an administrator, and {FIRST_ADMINISTRATOR} is a role; give a user the right to admin first"
        raise ValueError(msg)
    if first.certificates or first.service_accounts:
        # They belong to a program, which would be an administrator from now on.
        shown = ", ".join((*first.certificates, *first.service_accounts))
        msg = (
            f"no user is an administrator, and {FIRST_ADMINISTRATOR} would become one: whoever can show {shown}. "
            f"If you want that, run kvorum grant {FIRST_ADMINISTRATOR} admin first; else give another user that right"
        )
        raise ValueError(msg)
    made = first._replace(grants=(*first.grants, Grant(Right.ADMIN)), tokens=(hash_of(token),))
    answer = {"closed": True, "user": FIRST_ADMINISTRATOR, "token": token}
    return Changed({FIRST_ADMINISTRATOR: made}, closed=True, answer=answer)


def _open(_arguments: dict[str, str], _known: Known) -> Changed:
    return Changed({}, closed=False, answer={"closed": False})


def _is_admin(account: Account, accounts: Mapping[str, Account]) -> bool:
    held = [*account.grants, *(grant for role in account.roles if role in accounts for grant in accounts[role].grants)]
    return any(grant.right == Right.ADMIN for grant in held)


def _add_user(arguments: dict[str, str], known: Known) -> Changed:
    """Somebody with a certificate or a ServiceAccount needs no token."""
    name = _new_name(arguments, known.accounts)
    made = Account(
        certificates=_proof(arguments, "certificate", CERTIFICATE_NAME, known.accounts),
        service_accounts=_proof(arguments, "service_account", SERVICE_ACCOUNT, known.accounts),
    )
    if made != Account():
        return Changed({name: made}, known.closed, {"user": name})
    token = new_token()
    return Changed({name: Account(tokens=(hash_of(token),))}, known.closed, {"user": name, "token": token})


def _proof(
    arguments: dict[str, str], argument: str, form: re.Pattern[str], accounts: Mapping[str, Account]
) -> tuple[str, ...]:
    """What proves to be a new user, and nobody else."""
    if argument not in arguments:
        return ()
    shown = arguments[argument]
    if not form.fullmatch(shown):
        msg = f"{argument} cannot be {shown[:300]!r}: {FORMS[argument]}"
        raise ValueError(msg)
    for name, account in accounts.items():
        if shown in (account.certificates if argument == "certificate" else account.service_accounts):
            msg = f"{shown} is the user {name} already"
            raise ValueError(msg)
    return (shown,)


def _add_role(arguments: dict[str, str], known: Known) -> Changed:
    name = _new_name(arguments, known.accounts)
    return Changed({name: Account(role=True)}, known.closed, {"role": name})


def check_name(name: str) -> None:
    """Raise a ValueError if no account can be called so."""
    if not NAME.fullmatch(name):
        msg = f"{name[:120]!r} cannot be a name: letters, digits and . _ @ : -, at most 100, a letter or digit first"
        raise ValueError(msg)


def _new_name(arguments: dict[str, str], accounts: Mapping[str, Account]) -> str:
    name = _given(arguments, "name")
    check_name(name)
    if name in accounts or name == ANONYMOUS:
        msg = f"there is a user or role {name} already"
        raise ValueError(msg)
    return name


def _remove(arguments: dict[str, str], known: Known) -> Changed:
    name, _ = _account(arguments, "name", known.accounts)
    changes: dict[str, Account | None] = {name: None}
    for other, account in known.accounts.items():
        # A later role of this name must not give its rights to those who had the old one.
        if name in account.roles:
            changes[other] = account._replace(roles=tuple(role for role in account.roles if role != name))
    return Changed(changes, known.closed, {"removed": name})


def _renew_token(arguments: dict[str, str], known: Known) -> Changed:
    name, account = _user(arguments, known.accounts)
    token = new_token()
    kept = account.tokens[-(TOKENS_MAX - 1) :]
    account = account._replace(tokens=(*kept, hash_of(token)))
    return Changed({name: account}, known.closed, {"user": name, "token": token})


def _end_tokens(arguments: dict[str, str], known: Known) -> Changed:
    """All but the newest one."""
    name, account = _user(arguments, known.accounts)
    return Changed({name: account._replace(tokens=account.tokens[-1:])}, known.closed, {"user": name})


def _grant(arguments: dict[str, str], known: Known) -> Changed:
    name, account = _account(arguments, "to", known.accounts)
    if name == ANONYMOUS and ("role" in arguments or arguments.get("right") in {Right.ADMIN, Right.BACKUP}):
        # A role may be given the right to admin later.
        msg = f"{ANONYMOUS} is everybody, who can be given read and write only; kvorum access open lets all do all"
        raise ValueError(msg)
    if "role" in arguments:
        role = _role(arguments, known.accounts)
        _only(arguments, "to", "role")
        if account.role:
            msg = f"{name} is a role, and roles have no roles"
            raise ValueError(msg)
        account = account._replace(roles=_with(account.roles, role))
    else:
        account = account._replace(grants=_with(account.grants, _wanted(arguments)))
    return Changed({name: account}, known.closed, {"to": name})


def _revoke(arguments: dict[str, str], known: Known) -> Changed:
    name, account = _account(arguments, "to", known.accounts)
    if "role" in arguments:
        _only(arguments, "to", "role")
        if arguments["role"] not in account.roles:
            msg = f"{name} does not have the role {arguments['role'][:100]!r}"
            raise ValueError(msg)
        account = account._replace(roles=tuple(role for role in account.roles if role != arguments["role"]))
    else:
        wanted = _wanted(arguments)
        if wanted not in account.grants:
            msg = f"{name} has no such grant of its own; kvorum user list shows what it has, and from which role"
            raise ValueError(msg)
        account = account._replace(grants=tuple(grant for grant in account.grants if grant != wanted))
    return Changed({name: account}, known.closed, {"to": name})


def _wanted(arguments: dict[str, str]) -> Grant:
    right = _given(arguments, "right")
    if right not in RIGHTS:
        msg = f"there is no right {right[:100]!r}; there are {', '.join(RIGHTS)}"
        raise ValueError(msg)
    if right in {Right.ADMIN, Right.BACKUP}:
        _only(arguments, "to", "right")
        return Grant(right)
    try:
        begin = bytes.fromhex(arguments.get("begin", ""))
        end = bytes.fromhex(arguments["end"]) if "end" in arguments else None
    except ValueError as problem:
        msg = f"begin and end are keys in hexadecimal: {problem}"
        raise ValueError(msg) from problem
    if end is not None and begin >= end:
        msg = "the range holds no key: its begin must be below its end"
        raise ValueError(msg)
    family = arguments["family"].encode() if "family" in arguments else None
    return Grant(right, DEFAULT_FAMILY if family == DEFAULT_FAMILY_NAME else family, begin, end)


def _with(known: tuple[Any, ...], one: object) -> tuple[Any, ...]:
    return known if one in known else (*known, one)


def _given(arguments: dict[str, str], name: str) -> str:
    if name not in arguments:
        msg = f"{name} is missing"
        raise ValueError(msg)
    return arguments[name]


def _only(arguments: dict[str, str], *names: str) -> None:
    if others := sorted(set(arguments) - {*names, "timeout_s"}):
        msg = f"{others[0]} does not go with {names[-1]}"
        raise ValueError(msg)


def _account(arguments: dict[str, str], argument: str, accounts: Mapping[str, Account]) -> tuple[str, Account]:
    name = _given(arguments, argument)
    if name not in accounts and name != ANONYMOUS:
        msg = f"there is no user or role {name[:100]!r}; kvorum user list shows all"
        raise ValueError(msg)
    return name, accounts.get(name, Account())


def _user(arguments: dict[str, str], accounts: Mapping[str, Account]) -> tuple[str, Account]:
    name, account = _account(arguments, "name", accounts)
    if account.role or name == ANONYMOUS:
        msg = f"{name} is no user, so nobody can prove to be it"
        raise ValueError(msg)
    return name, account


def _role(arguments: dict[str, str], accounts: Mapping[str, Account]) -> str:
    name, account = _account(arguments, "role", accounts)
    if not account.role:
        msg = f"{name} is a user and no role"
        raise ValueError(msg)
    return name


_RANGE: Final = ("to", "right", "family", "begin", "end", "role")

ACTIONS: Final[dict[str, tuple[Callable[[dict[str, str], Known], Changed], tuple[str, ...]]]] = {
    "access-close": (_close, ()),
    "access-open": (_open, ()),
    "user-add": (_add_user, ("name", "certificate", "service_account")),
    "user-token": (_renew_token, ("name",)),
    "user-end-tokens": (_end_tokens, ("name",)),
    "role-add": (_add_role, ("name",)),
    "account-remove": (_remove, ("name",)),
    "grant": (_grant, _RANGE),
    "revoke": (_revoke, _RANGE),
}
"""What each action is done by, and the names of its arguments."""


def described(accounts: Mapping[str, Account]) -> list[dict[str, Any]]:
    """All accounts as JSON values, without what could prove anything."""
    rows = []
    for name, account in sorted(accounts.items()):
        grants = [
            {
                "right": grant.right,
                "family": None if grant.family is None else (grant.family or DEFAULT_FAMILY_NAME).decode(),
                "begin": grant.begin.hex(),
                "end": None if grant.end is None else grant.end.hex(),
            }
            for grant in account.grants
        ]
        roles = [role for role in account.roles if role != DECLARED]
        row = {"name": name, "role": account.role, "grants": grants, "roles": roles}
        row |= {"declared": True} if DECLARED in account.roles else {}
        proofs = {"certificates": list(account.certificates), "service_accounts": list(account.service_accounts)}
        rows.append(row | ({} if account.role else {"tokens": len(account.tokens), **proofs}))
    return rows
