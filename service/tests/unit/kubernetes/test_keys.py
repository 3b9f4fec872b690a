"""Tokens of ServiceAccounts, with keys that a small API server publishes and the real library for both."""

from __future__ import annotations

import time

import pytest
from jwt.utils import base64url_encode

from kvorum.kubernetes import keys as module
from kvorum.kubernetes import reviews
from kvorum.kubernetes.keys import Keys
from kvorum.kubernetes.reviews import Reviews
from kvorum.security import service_accounts
from kvorum.security.service_accounts import Proven, ServiceAccounts
from tests.support.waiting import eventually
from tests.unit.kubernetes.fake_api import REVIEWS_PATH
from tests.unit.security.pod_tokens import FIRST_PUBLIC, ISSUER, SECOND, SECOND_PUBLIC, token


@pytest.fixture
def accounts(tmp_path):
    found = ServiceAccounts("kvorum", tmp_path / "keys.json")
    found.take(ISSUER, [FIRST_PUBLIC])
    return found


def test_valid_token_names_its_account(accounts) -> None:
    """And when it ends."""
    end = int(time.time()) + 600
    assert accounts.may_be(token())
    account, expires = accounts.check(token(exp=end))
    assert account == "shop/web"
    assert end <= expires < end + 60


def test_other_tokens_are_refused_with_a_reason(accounts) -> None:
    """Also those by which programs have been deceived: without a signature, or with a shared secret."""
    body = token().split(".")[1]
    unsigned = base64url_encode(b'{"alg":"none","kid":"1"}').decode() + f".{body}."
    for shown, reason in (
        (token(exp=int(time.time()) - 60), "has expired"),
        (token(aud="https://kubernetes.default.svc"), "audience 'kvorum'"),
        (token(iss="https://elsewhere"), "not valid"),
        (token(sub="admin"), "no ServiceAccount"),
        (token(sub="system:serviceaccount:shop"), "no ServiceAccount"),
        (token(SECOND, "1", "ES256"), "not valid"),
        (token("a secret that others may know as well", "1", "HS256"), "not valid"),
        (token()[:-8] + "AAAAAAAA", "not valid"),
        (unsigned, "not valid"),
        ("eyJ.x.y", "not valid"),
    ):
        with pytest.raises(ValueError, match=reason):
            accounts.check(shown)


async def test_keys_follow_those_of_the_api_server(server, credentials, tmp_path, monkeypatch) -> None:
    """A token of a new key has them read again; without the server, and after a restart, the known ones count."""
    monkeypatch.setattr(module, "LOOK_S", 0.01)
    accounts = ServiceAccounts("kvorum", tmp_path / "keys.json")
    with pytest.raises(ValueError, match="does not know the keys"):
        accounts.check(token())
    server.put("/.well-known/openid-configuration", {"issuer": ISSUER})
    server.put("/openid/v1/jwks", {"keys": [FIRST_PUBLIC]})
    keys = Keys(credentials, accounts)
    await eventually((tmp_path / "keys.json").exists)
    assert accounts.check(token()).account == "shop/web"

    server.put("/openid/v1/jwks", {"keys": [FIRST_PUBLIC, SECOND_PUBLIC]})
    with pytest.raises(ValueError, match="no key of this Kubernetes cluster"):
        accounts.check(token(SECOND, "2", "ES256"))
    await eventually(lambda: not accounts.missing_key)
    assert accounts.check(token(SECOND, "2", "ES256")).account == "shop/web"

    server.trouble["*"] = 500
    accounts.missing_key = True
    await eventually(lambda: credentials.errors)
    assert isinstance(accounts.check(token()), Proven)
    await keys.stop()
    assert isinstance(ServiceAccounts("kvorum", tmp_path / "keys.json").check(token()), Proven)


async def test_token_of_a_deleted_pod_ends(server, credentials, tmp_path, monkeypatch) -> None:
    """Others count on, also while the API server has trouble; one that would have expired is forgotten."""
    monkeypatch.setattr(reviews, "ROUND_S", 0.01)
    accounts = ServiceAccounts("kvorum", tmp_path / "keys.json", reviewed=True)
    accounts.take(ISSUER, [FIRST_PUBLIC])
    kept, gone = token(jti="kept"), token(jti="gone")
    for shown in (kept, gone):
        accounts.check(shown)
    server.trouble[REVIEWS_PATH] = 403
    reviewer = Reviews(credentials, accounts)
    await eventually(lambda: credentials.errors["forbidden"] > 2)
    assert not accounts.ended

    del server.trouble[REVIEWS_PATH]
    server.ended_tokens.add(gone)
    await eventually(lambda: accounts.ended)
    await reviewer.stop()
    assert accounts.check(kept).account == "shop/web"
    with pytest.raises(ValueError, match="its pod or ServiceAccount was deleted"):
        accounts.check(gone)
    accounts.forget(time.time() + 1e6)
    assert not accounts.shown
    assert not accounts.ended


def test_tokens_that_are_reviewed_have_a_bound(tmp_path, monkeypatch) -> None:
    """Whoever may make tokens could otherwise fill the memory."""
    monkeypatch.setattr(service_accounts, "SHOWN_MAX", 2)
    accounts = ServiceAccounts("kvorum", tmp_path / "keys.json", reviewed=True)
    accounts.take(ISSUER, [FIRST_PUBLIC])
    tokens = [token(jti=str(number)) for number in range(3)]
    for shown in tokens:
        accounts.check(shown)
    assert [shown.token for shown in accounts.shown.values()] == tokens[1:]
