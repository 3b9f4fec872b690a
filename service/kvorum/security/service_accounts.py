"""
Tokens of Kubernetes ServiceAccounts: signed texts (JWT) that say which pod's account somebody has, and until when.

They are checked against the public keys of the API server and of further sources, without asking any. So a token counts
until it expires, also if its pod is gone, unless `kubernetes.reviews` asks.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import structlog

from kvorum.security.access import proof_of_token

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

ALGORITHMS: Final = ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512")
"""Those that API servers sign with. None of them takes a public key for a shared secret."""

CLOCKS_S: Final = 10.0
"""How far the wall clocks of the API server and of this node may differ."""

KEYS_MAX: Final = 64
"""Of each source."""

SHOWN_MAX: Final = 10_000
"""Tokens that are reviewed; of more, the latest ones."""

SUBJECT: Final = "system:serviceaccount:"

log = structlog.get_logger("kvorum.security")


class Proven(NamedTuple):
    """What a valid token says."""

    account: str
    """``namespace/name``."""
    expires: float
    """Unix time."""


class Shown(NamedTuple):
    """A valid token that a client has."""

    token: str
    expires: float


class ServiceAccounts:
    """Checks tokens. Without keys, none is valid."""

    def __init__(
        self,
        audience: str,
        file: Path,
        *,
        reviewed: bool = False,
        issuers: Sequence[str] = (),
        sources: Sequence[str] = (),
    ) -> None:
        """
        Read the keys that were kept, if there are any.

        Args:
            audience: Whom tokens must be made for; those for the API server, which every pod has, are not valid here.
            file: Keeps the keys, for a start while the API server is down.
            reviewed: Whether somebody looks after the tokens that were shown, and calls `end`.
            issuers: Accepted besides that of the API server. As there, any of the keys may sign for any of them.
            sources: Where further keys come from. Those kept of other sources count no more.
        """
        self.sources = sources
        self._issuers = issuers
        self._reviewed = reviewed
        self.shown: dict[str, Shown] = {}
        """By hash (`access.proof_of_token`), oldest first."""
        self.ended: dict[str, float] = {}
        """Hashes of tokens that count no more, and when they would have expired."""
        self.audience = audience
        self.missing_key = False
        """Whether somebody has shown a token that is signed by another key: the keys may have changed."""
        self._file = file
        self._document: dict[str, Any] = {"issuer": "", "keys": [], "sources": {}}
        self._keys: dict[str, Any] = {}
        try:
            kept = self._document | json.loads(file.read_bytes())
            self._use(kept | {"sources": {name: kept["sources"][name] for name in sources if name in kept["sources"]}})
        except FileNotFoundError:
            pass
        except (OSError, TypeError, ValueError) as problem:
            log.warning("the keys of the Kubernetes API server are not read from their file", problem=str(problem))

    def take(self, issuer: str, keys: list[Any]) -> None:
        """
        Use these keys of the API server from now on, and keep them.

        Raises:
            ValueError: They are no keys; the former ones stay in use.
        """
        self._keep(self._document | {"issuer": issuer, "keys": keys}, complete=bool(issuer and keys))

    def take_from(self, source: str, keys: list[Any]) -> None:
        """As `take`, for one of the further sources."""
        self._keep(self._document | {"sources": self._document["sources"] | {source: keys}}, complete=bool(keys))

    def _keep(self, document: dict[str, Any], *, complete: bool) -> None:
        self.missing_key = False
        if not complete:
            msg = "there is no key, or nobody whose keys they are"
            raise ValueError(msg)
        if document == self._document:
            return
        self._use(document)
        try:
            draft = self._file.with_suffix(".new")
            draft.write_text(json.dumps(document))
            draft.replace(self._file)
        except OSError as problem:
            log.warning("the keys of the Kubernetes API server are not kept", problem=str(problem))
        log.info("ServiceAccounts are recognised", issuers=self._accepted(), keys=len(self._keys))

    def _use(self, document: dict[str, Any]) -> None:
        try:
            import jwt  # noqa: PLC0415  # only a node on Kubernetes has it, and pays for it
        except ImportError as problem:
            msg = f"{problem}: in kvorum's source, run pip install '.[k8s]'"
            raise ValueError(msg) from problem
        try:
            sets = (*document["sources"].values(), document["keys"])
            found = {str(key["kid"]): jwt.PyJWK(key) for keys in sets for key in keys[:KEYS_MAX]}
        except (KeyError, TypeError, AttributeError, jwt.PyJWTError) as problem:
            msg = f"no set of keys: {problem!r}"
            raise ValueError(msg) from problem
        self._document, self._keys = document, found

    def _accepted(self) -> list[str]:
        return [issuer for issuer in (self._document["issuer"], *self._issuers) if issuer]

    @staticmethod
    def may_be(token: str) -> bool:
        """Whether a text looks like such a token."""
        return token.startswith("eyJ") and token.count(".") == 2

    def check(self, token: str) -> Proven:
        """
        Whose token it is.

        Raises:
            ValueError: It is not valid; the text says why, and what to do.
        """
        digest = proof_of_token(token) if self._reviewed else ""
        if digest in self.ended:
            msg = "the API server says that this token has ended: its pod or ServiceAccount was deleted"
            raise ValueError(msg)
        if not self._keys:
            msg = "this node does not know the keys of the Kubernetes API server yet; its log says why"
            raise ValueError(msg)
        import jwt  # noqa: PLC0415

        try:
            key = self._keys.get(str(jwt.get_unverified_header(token).get("kid")))
            if key is None:
                self.missing_key = True
                msg = "the token is signed by no key of this Kubernetes cluster, nor of [access] key_sources"
                raise ValueError(msg)
            claims = jwt.decode(
                token,
                key,
                algorithms=ALGORITHMS,
                audience=self.audience,
                issuer=self._accepted(),
                leeway=CLOCKS_S,
                options={"require": ["exp", "aud", "iss", "sub"]},
            )
        except jwt.ExpiredSignatureError as problem:
            msg = "the token has expired; Kubernetes renews it in the file that it mounts, so read that again"
            raise ValueError(msg) from problem
        except jwt.InvalidAudienceError as problem:
            msg = f"the token is for others; mount one with the audience {self.audience!r} (serviceAccountToken)"
            raise ValueError(msg) from problem
        except jwt.InvalidIssuerError as problem:
            issuer = jwt.decode(token, options={"verify_signature": False})["iss"]  # the signature was good
            msg = f"the token is not valid here: its issuer {issuer!r} is not in [access] issuers"
            raise ValueError(msg) from problem
        except jwt.PyJWTError as problem:
            msg = f"the token is not valid: {problem}"
            raise ValueError(msg) from problem
        subject = str(claims["sub"])
        namespace, _, name = subject.removeprefix(SUBJECT).partition(":")
        if not subject.startswith(SUBJECT) or not namespace or not name:
            msg = "the token belongs to no ServiceAccount"
            raise ValueError(msg)
        expires = float(claims["exp"]) + CLOCKS_S
        if self._reviewed and digest not in self.shown:
            if len(self.shown) == SHOWN_MAX:
                del self.shown[next(iter(self.shown))]
            self.shown[digest] = Shown(token, expires)
        return Proven(f"{namespace}/{name}", expires)

    def end(self, digest: str) -> None:
        """Have a token count no more."""
        self.ended[digest] = self.shown.pop(digest).expires

    def forget(self, now: float) -> None:
        """Drop what has expired at a Unix time: it is refused for that."""
        self.shown = {digest: shown for digest, shown in self.shown.items() if shown.expires > now}
        self.ended = {digest: expires for digest, expires in self.ended.items() if expires > now}
