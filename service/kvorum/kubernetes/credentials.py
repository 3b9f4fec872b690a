"""
Asks the Kubernetes API about tokens of ServiceAccounts, and keeps certificates in Secrets and ConfigMaps.

`Follower` is what `keys`, `reviews` and `ca_copies` have in common: each asks again and again beside everything else.
"""

from __future__ import annotations

import asyncio
import base64
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Final

import structlog

from kvorum.kubernetes.client import Client

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from kvorum.kubernetes.client import Failure

TLS_TYPE: Final = "kubernetes.io/tls"
"""Of a Secret with a certificate and its key."""

log = structlog.get_logger("kvorum.kubernetes")


class CredentialsApi(Client):
    """The calls for it."""

    async def read_keys(self) -> tuple[str, list[Any]] | Failure:
        """Who signs the tokens of ServiceAccounts, and the public keys for them; every ServiceAccount may read both."""

        def read() -> tuple[str, list[Any]]:
            issuer = self._request("GET", "/.well-known/openid-configuration")["issuer"]
            return str(issuer), list(self._request("GET", "/openid/v1/jwks")["keys"])

        return await self._call(read)

    async def review_token(self, token: str, audience: str) -> bool | Failure:
        """Whether a token counts for an audience: not if the pod or the ServiceAccount that it was made for is gone."""
        body = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token, "audiences": [audience]},
        }
        path = "/apis/authentication.k8s.io/v1/tokenreviews"
        return await self._call(lambda: bool(self._request("POST", path, body)["status"].get("authenticated")))

    async def keep_secret(
        self, name: str, keep: Callable[[Mapping[str, bytes]], dict[str, bytes]]
    ) -> tuple[dict[str, bytes], bool] | Failure:
        """
        Have ``keep`` look at the content of a Secret, empty if there is none, and write what it returns.

        Returns:
            The content from now on, and whether it had to be written.
        """

        def update() -> tuple[dict[str, bytes], bool]:
            path = self._path("secrets", name)
            found = self._find(path)
            document = found or {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": TLS_TYPE}
            held = {part: base64.b64decode(value) for part, value in (document.get("data") or {}).items()}
            kept = keep(held)
            if kept != held:
                document["data"] = {part: base64.b64encode(value).decode() for part, value in kept.items()}
                self._request(
                    "POST" if found is None else "PUT", self._path("secrets") if found is None else path, document
                )
            return kept, kept != held

        return await self._call(update)

    async def keep_in_config_map(self, place: str, key: str, text: str) -> Failure | None:
        """Have a key of the ConfigMap ``namespace/name`` hold a text; it is written only if it does not."""

        def update() -> None:
            namespace, _, name = place.partition("/")
            path = f"/api/v1/namespaces/{namespace}/configmaps/{name}"
            document = self._request("GET", path)
            data = document.get("data") or {}
            if data.get(key) != text:
                self._request("PUT", path, document | {"data": data | {key: text}})

        return await self._call(update)


class Follower(ABC):
    """Follows something outside of the node, until `stop`."""

    def __init__(self, api: CredentialsApi | None) -> None:
        """Begin at once; ``api`` is used by nobody else."""
        self._own_api = api
        self._problem = ""
        self._task = asyncio.get_running_loop().create_task(self._run(), name=type(self).__name__)
        self._task.add_done_callback(self._ended)

    async def stop(self) -> None:
        """End, and close the connection to the API."""
        self._task.cancel()
        await asyncio.wait((self._task,))
        if self._own_api is not None:
            self._own_api.close()

    @abstractmethod
    async def _run(self) -> None: ...

    def _note(self, consequence: str, problem: str) -> None:
        """Log a new problem once; an empty one is the end of the last."""
        if problem and problem != self._problem:
            log.warning(consequence, reason=problem)
        self._problem = problem

    @staticmethod
    def _ended(task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            problem = {"message": f"{task.get_name()} has failed and does nothing more", "exception": error}
            task.get_loop().call_exception_handler(problem)
