"""How a client says who it is: before its first call, again when the token changes, and to nobody who may listen."""

from __future__ import annotations

import ssl
from types import SimpleNamespace

import pytest

from kvorum_client import KvorumClient, PermissionDeniedError, Token
from kvorum_client._connections import tokens


@pytest.fixture
def shown(nodes, store):
    """Tokens that the first node was given."""
    seen = []

    def authenticate(request):
        seen.append(request.token)
        known = request.token.startswith("kvorum_")
        return {"success": known, "error": None if known else "nobody has this token"}

    for node in nodes:
        node.on("authenticate", authenticate)
        node.on("get", {"found": False, "value": b""})
    return seen


async def test_token_of_a_file_is_shown_again_when_it_changes(nodes, shown, tmp_path, monkeypatch) -> None:
    """On the same connection, in front of the next call."""
    monkeypatch.setattr(tokens, "LOOK_S", 0.0)
    file = tmp_path / "token"
    file.write_text("kvorum_1\n")
    async with KvorumClient([nodes[0].endpoint], token=Token(file=file)) as client:
        await client.get(b"k")
        await client.get(b"k")
        first = list(shown)
        file.write_text("kvorum_2\n")
        await client.get(b"k")
    assert set(first) == {"kvorum_1"}
    assert shown[len(first) :] == ["kvorum_2"] * (len(shown) - len(first)) != []


async def test_error_says_that_the_token_was_not_taken(nodes, shown) -> None:
    """And not what it is."""
    denied = {"found": False, "value": b"", "error": "no rights", "error_code": "UNAUTHENTICATED"}
    nodes[0].on("get", denied)
    async with KvorumClient([nodes[0].endpoint], token=Token("secret")) as client:
        with pytest.raises(PermissionDeniedError, match="nobody has this token$") as caught:
            await client.get(b"k")
    assert "secret" not in str(caught.value) + repr(Token("secret"))


def test_token_goes_only_where_nobody_listens() -> None:
    """An address of another machine needs TLS."""

    def transport(peer: str, tls: object = None) -> SimpleNamespace:
        about = {"peername": (peer, 9090), "ssl_object": tls}
        return SimpleNamespace(get_extra_info=about.get)

    assert tokens.is_private(transport("127.0.0.1"))
    assert tokens.is_private(transport("::1"))
    assert tokens.is_private(transport("10.0.0.1", SimpleNamespace(context=ssl.create_default_context())))
    assert not tokens.is_private(transport("10.0.0.1", SimpleNamespace(context=ssl._create_unverified_context())))
    assert not tokens.is_private(transport("10.0.0.1"))


def test_environment(monkeypatch, tmp_path) -> None:
    """A file comes before a text, and both before what the pod has."""
    pod = tmp_path / "token"
    monkeypatch.setattr(tokens, "POD_FILE", pod)
    assert Token.of_environment() is None
    pod.write_text("of the pod")
    assert Token.of_environment().current() == "of the pod"
    monkeypatch.setenv(tokens.TEXT_VARIABLE, "text")
    assert Token.of_environment().current() == "text"
    monkeypatch.setenv(tokens.FILE_VARIABLE, str(tmp_path / "missing"))
    assert Token.of_environment().current() == ""


async def test_file_that_cannot_be_read_ends_the_call(nodes, shown, tmp_path) -> None:
    """Also on a node that would take the request; the next call looks again."""
    file = tmp_path / "typo.token"
    async with KvorumClient([nodes[0].endpoint], token=Token(file=file)) as client:
        with pytest.raises(PermissionDeniedError, match=r"cannot read .*typo\.token: No such file"):
            await client.get(b"k")
        assert shown == []
        file.write_text("kvorum_1")
        await client.get(b"k")
    assert set(shown) == {"kvorum_1"}


@pytest.mark.parametrize("content", ["first\nsecond", "t\xf6ken"])
def test_token_that_cannot_be_one_is_refused_without_being_shown(content: str, tmp_path) -> None:
    """Two lines come of ``>>`` instead of ``>``; in an HTTP header they would end up in a traceback."""
    file = tmp_path / "token"
    file.write_text(content)
    for token in (Token(file=file), Token(content)):
        with pytest.raises(PermissionDeniedError, match="a token is one line") as caught:
            token.check()
        assert not any(word in str(caught.value) for word in (content, *content.split()[1:]))
    file.write_text("right\n")
    Token(file=file).check()


async def test_refusals_say_what_keeps_the_node_from_knowing_who_asks(nodes, monkeypatch, tmp_path) -> None:
    """Of calls and of watches: the pod has no token, or the node does not take it."""
    refused = {"error": "not allowed", "error_code": "UNAUTHENTICATED"}
    nodes[0].on("get", refused)
    nodes[0].on("watch", refused | {"success": False})
    nodes[0].on("authenticate", {"success": False, "error": "shop/web is no user"})
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(tokens, "POD_FILE", tmp_path / "token")
    for token, why in ((None, "this pod mounts no token.*; not allowed"), (Token("secret"), "shop/web is no user$")):
        async with KvorumClient([nodes[0].endpoint], token=token) as client:
            with pytest.raises(PermissionDeniedError, match=why):
                await client.get(b"k")
            with pytest.raises(PermissionDeniedError, match=why):
                async with client.watch(b"k", from_version=1) as watch:
                    await anext(aiter(watch))


async def test_many_refusals_read_the_file_once_and_send_nothing_twice(nodes, shown, tmp_path, monkeypatch) -> None:
    """But the first refusal after a change of the file leads to the new token."""
    monkeypatch.setattr(tokens, "LOOK_S", 1e9)
    file, reads, token_in = tmp_path / "token", [], tokens._token_in
    file.write_text("kvorum_old")
    refused = {"error": "not allowed", "error_code": "UNAUTHENTICATED"}
    nodes[0].on("get", lambda _: {"found": False, "value": b""} | ({} if shown[-1] == "kvorum_newer" else refused))
    async with KvorumClient([nodes[0].endpoint], token=Token(file=file), connections_max=1) as client:
        monkeypatch.setattr(tokens, "_token_in", lambda text: reads.append(text) or token_in(text))
        for _ in range(20):
            with pytest.raises(PermissionDeniedError):
                await client.get(b"k")
        assert (len(reads), nodes[0].count("get")) == (2, 20)
        file.write_text("kvorum_newer")
        assert await client.get(b"k") is None


async def test_token_that_came_before_the_nodes_knew_it_is_shown_again(nodes, shown, tmp_path, monkeypatch) -> None:
    """The connection keeps the rights of the former token, until the nodes exchange the two."""
    monkeypatch.setattr(tokens, "LOOK_S", 0.0)
    file, valid, proven = tmp_path / "token", ["old"], []
    refused = {"error": "not allowed", "error_code": "UNAUTHENTICATED"}

    def authenticate(request):
        proven.extend({request.token} & {*valid})
        return {"success": request.token in valid}

    nodes[0].on("authenticate", authenticate)
    nodes[0].on("get", lambda _: {"found": False, "value": b""} | ({} if proven[-1] in valid else refused))
    async with KvorumClient([nodes[0].endpoint], token=Token(file=file), connections_max=1) as client:
        for in_file, valid[0] in (("old", "old"), ("new", "old"), ("new", "new")):
            file.write_text(in_file)
            assert await client.get(b"k") is None


async def test_token_that_another_connection_has_taken_since_is_shown_again(nodes) -> None:
    """Its user was made between the two logins. The first connection does not repeat its old refusal."""
    token, users, proven = Token("shop"), [], []
    refused = {"error": "not allowed", "error_code": "UNAUTHENTICATED"}

    def authenticate(request):
        proven.append(request.token in users)
        return {"success": proven[-1]}

    nodes[0].on("authenticate", authenticate)
    nodes[0].on("get", lambda _: {"found": False, "value": b""} | ({} if proven[-1] else refused))
    async with KvorumClient([nodes[0].endpoint], token=token, connections_max=1) as early:
        with pytest.raises(PermissionDeniedError):
            await early.get(b"k")
        users.append("shop")
        async with KvorumClient([nodes[0].endpoint], token=token, connections_max=1) as late:
            assert await late.get(b"k") is None
        proven.append(False)  # that login was not the first connection's
        assert await early.get(b"k") is None


def test_file_stays_the_same_in_another_directory(tmp_path, monkeypatch) -> None:
    """Its path is relative."""
    (tmp_path / "token").write_text("kvorum_1")
    monkeypatch.chdir(tmp_path)
    token = Token(file="token")
    monkeypatch.chdir(tmp_path.parent)
    assert token.current() == "kvorum_1"
