"""Reading a declaration, and what applying it does to the accounts of a cluster."""

from __future__ import annotations

import pytest

from kvorum.cli.access import grant_of
from kvorum.security.accounts import DECLARED, Account, Grant, hash_of
from kvorum.security.changes import Known, changed
from kvorum.security.declared import read_declared, reconciled

TOKEN = "0123456789abcdef" * 2
READ = Grant("read")
SHOP = '[users.shop]\nservice_accounts = ["shop/web"]\ngrants = [{rights = ["read"], everything = true}]\n'
DECLARED_SHOP = Account(grants=(READ,), roles=(DECLARED,), service_accounts=("shop/web",))


@pytest.fixture
def read(tmp_path):
    def declared(text):
        (tmp_path / "access.toml").write_text(text, "utf-8")
        return read_declared(tmp_path / "access.toml")

    return declared


@pytest.mark.parametrize(("subspace", "prefix"), [("shop", None), ("/é/a%2Fb%00/", None), (None, "a/ÿ")])
def test_grant_is_that_of_the_command(read, subspace, prefix):
    """The command packs a subspace with the client's own code."""
    place = f'subspace = "{subspace}"' if subspace else f'prefix = "{prefix}"'
    user = read(f'[users.a]\ngrants = [{{rights = ["read"], {place}, family = "default"}}]').users["a"]
    arguments = grant_of("a", "read", subspace, role=None, prefix=prefix, everything=False, family="default")
    assert user.grants == changed("grant", arguments, Known({"a": Account()}, closed=True)).accounts["a"].grants


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("", "users: it is missing"),
        ("[user.a]", "user: no such key"),
        ('[users."a b"]', "'a b' cannot be a name"),
        (f'[users.a]\ntoken = "{TOKEN}"', "users.a.token: no such key"),
        (f"[users.a]\ntoken_files = [{TOKEN}]", "line 2"),
        ('[users.a]\nservice_accounts = ["web"]', "users.a.service_accounts[0]"),
        ('[users.a]\ngrants = [{rights = ["all"], everything = true}]', "users.a.grants[0].rights[0]"),
        ('[users.a]\ngrants = [{rights = ["read"]}]', "users.a.grants[0]: name one of"),
        ('[users.a]\ngrants = [{rights = ["read"], subspace = "shop/*"}]', "no wildcard"),
        ('[users.a]\ngrants = [{rights = ["admin"], subspace = "shop"}]', "stands alone"),
        ('[users.anonymous]\ngrants = [{rights = ["backup"]}]', "is everybody"),
    ],
)
def test_mistake_is_named(read, text, named):
    """A token that was written into the file by mistake is not repeated."""
    with pytest.raises(ValueError, match=r"access\.toml") as refused:
        read(text)
    assert named in str(refused.value)
    assert TOKEN not in str(refused.value)


def test_only_declared_users_go(read):
    """One made by hand is taken over if it loses nothing, and no file opens a cluster."""
    accounts = {"shop": Account(service_accounts=("shop/web",)), "ana": Account(), "old": Account(roles=(DECLARED,))}
    change, problems = reconciled(read(SHOP), Known(accounts, closed=True))
    assert (change.accounts, change.closed, problems) == ({"shop": DECLARED_SHOP, "old": None}, True, [])
    assert not reconciled(read(SHOP), Known({"shop": DECLARED_SHOP}, closed=True))[0].accounts


@pytest.mark.parametrize(
    ("accounts", "problem"),
    [
        ({"shop": Account(tokens=("t",))}, "would lose tokens"),
        ({"shop": Account(role=True)}, "role"),
        ({"ana": Account(service_accounts=("shop/web",))}, "shop/web is the user ana already"),
    ],
)
def test_nothing_is_taken_from_users_made_by_hand(read, accounts, problem):
    """And the cluster is not closed under a program that would lack its rights."""
    change, problems = reconciled(read(f"closed = true\n{SHOP}"), Known(accounts, closed=False))
    assert problem in problems[0]
    assert not change.closed
    assert not change.accounts.keys() & accounts.keys()
    assert not any(account.service_accounts for account in change.accounts.values())


def test_service_account_moves_only_when_its_user_gives_it_up(read):
    """A second entry for it is reported, whatever their order."""
    known, new = Known({"shop": DECLARED_SHOP}, closed=True), SHOP.replace("users.shop", "users.new")
    change, problems = reconciled(read(new + SHOP), known)
    assert (list(change.accounts), problems) == (["new"], ["users.new: shop/web is the user shop already"])
    assert reconciled(read(new), known)[0].accounts == {"shop": None, "new": DECLARED_SHOP}


def test_token_file_that_cannot_be_used_ends_no_token(read, tmp_path):
    """A pod of the former revision lacks a new Secret; a revocation in the same file counts all the same."""
    known = Known({"a": Account(grants=(READ,), roles=(DECLARED,), tokens=("former",))}, closed=True)
    text = '[users.a]\ntoken_files = ["token"]'
    for flaw in ("cannot be read", "32 to 1024"):
        change, problems = reconciled(read(text), known)
        assert change.accounts == {"a": Account(roles=(DECLARED,), tokens=("former",))}
        assert flaw in problems[0]
        (tmp_path / "token").write_text("password")
    (tmp_path / "token").write_text(f"# of a\r\n{TOKEN}\r\n", "utf-16")
    assert reconciled(read(text), known)[0].accounts["a"].tokens == (hash_of(TOKEN),)
