"""
Talks to the Kubernetes API: each call has a timeout, and none raises.

The `kubernetes` package gives the configuration (service account or kubeconfig, certificates, a token that changes) and
a pool of connections, over which plain JSON is sent. Those two are the same in all its releases, unlike `call_api`. Its
typed methods would cost 26 MB more, and their models check more than the API server promises, such as an EndpointSlice
without endpoints. The package is synchronous, so it is imported and called in a thread of its own.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections import Counter
from contextlib import suppress
from enum import StrEnum
from functools import partial
from http import HTTPStatus
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from kvorum_idl.threads import in_own_thread

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path


CONNECT_S: Final = 3.0
READ_S: Final = 3.0
CALL_S: Final = 8.0
"""Until a call counts as lost, whatever its thread still does. Importing the client library does not count."""

BODY_BYTES_MAX: Final = 4 * 1024 * 1024
"""A longer answer is cut off, and then it is no JSON."""

KEYS_TYPE: Final = "application/jwk-set+json"
"""The API server gives its public keys in no other type."""

HEADERS: Final = {
    "Accept": f"application/json, {KEYS_TYPE}",
    "Content-Type": "application/json",
    "User-Agent": "kvorum",
}


class Reason(StrEnum):
    """Why a call failed; labels of a metric."""

    FORBIDDEN = "forbidden"  # the service account may not do this
    MISSING = "missing"  # the object does not exist and cannot be made here
    CONFLICT = "conflict"  # somebody else wrote it since it was read
    INVALID = "invalid"  # the answer, or what was sent, does not fit
    SERVER = "server"  # the API server has trouble of its own, or asks to wait
    UNREACHABLE = "unreachable"  # no answer in time, or no connection
    CONFIGURATION = "configuration"  # no way to the API server is known, or no client to use it
    BUSY = "busy"  # an earlier call hangs


class Failure(Exception):  # noqa: N818 - an answer like any other; raised in the thread alone
    """A call that did not work; nothing may be concluded from it."""

    def __init__(self, reason: str, text: str) -> None:
        self.reason, self.text = reason, text


class _TokenRefused(Failure):
    """The API server does not accept the token at all, whatever the Role allows."""


class Client:
    """The base of Kubernetes API clients. Their calls end within `CALL_S` and return a `Failure` instead of raising."""

    def __init__(self, namespace: str, *, kubeconfig: Path | None = None) -> None:
        """Remember where to ask; nothing is read or connected yet. A ``kubeconfig`` replaces the service account."""
        self._namespace = namespace
        self._kubeconfig = kubeconfig
        self._imported: asyncio.Task[None] | None = None
        self._last: asyncio.Future[Any] | None = None
        self._closed = False
        self._client: Any = None
        self._troubles: tuple[type[Exception], ...] = ()
        self.errors: Counter[str] = Counter()
        """Failed calls, by reason."""

    def close(self) -> None:
        """Accept no more calls; a running one ends by its own timeout, or with the process."""
        self._closed = True

    def _path(self, kind: str, name: str = "", group: str = "api/v1") -> str:
        return f"/{group}/namespaces/{self._namespace}/{kind}/{name}".rstrip("/")

    async def _call[T](self, work: Callable[[], T]) -> T | Failure:
        """Run something in a thread, one at a time, and wait for it for a limited time."""
        if self._imported is None:
            self._imported = asyncio.create_task(in_own_thread(_import_library))
        await asyncio.shield(self._imported)
        answer: T | Failure
        if self._closed or (self._last is not None and not self._last.done()):
            answer = Failure(Reason.BUSY, "an earlier call of the Kubernetes API hangs")
        else:
            self._last = call = asyncio.create_task(in_own_thread(partial(self._answer, work)))
            await asyncio.wait((call,), timeout=CALL_S)
            late = Failure(Reason.UNREACHABLE, f"the Kubernetes API did not answer within {CALL_S:g} s")
            answer = call.result() if call.done() else late
        if isinstance(answer, Failure):
            self.errors[answer.reason] += 1
        return answer

    # --- in the thread ---

    def _answer[T](self, work: Callable[[], T]) -> T | Failure:
        """Run a call, and turn its errors into a `Failure`; only defects are raised."""
        try:
            if self._client is None:
                self._connect()
            return work()
        except Failure as failure:
            return failure
        except (KeyError, TypeError, ValueError) as error:
            return Failure(Reason.INVALID, f"the API server's answer does not fit: {error!r}")

    def _connect(self) -> None:
        """Import the client library, and find the address and credentials of the API server."""
        try:
            # Imported here: it costs 0.3 s and 30 MB, and only a node that asks the API pays for it.
            from kubernetes import config  # noqa: PLC0415
            from kubernetes.client import ApiClient, ApiException, Configuration  # noqa: PLC0415
            from urllib3.exceptions import HTTPError  # noqa: PLC0415
        except ImportError as error:
            msg = f"{error}: in kvorum's source, run pip install '.[k8s]', or set [discovery] api = false"
            raise Failure(Reason.CONFIGURATION, msg) from error
        found = Configuration()
        try:
            if self._kubeconfig is None:
                config.load_incluster_config(found)  # type: ignore[no-untyped-call]
            else:
                config.load_kube_config(str(self._kubeconfig), None, found, persist_config=False)  # type: ignore[no-untyped-call]
            context = _tls_context(found.ssl_ca_cert)
        except (config.ConfigException, OSError) as error:
            msg = f"{error}; mount the service account's token, or set [discovery] api = false"
            raise Failure(Reason.CONFIGURATION, msg) from error
        self._troubles = (ApiException, HTTPError, config.ConfigException, OSError)
        context.check_hostname = bool(found.verify_ssl)  # only a kubeconfig can turn this off
        context.hostname_checks_common_name = False
        # For an IP address, urllib3 1 gives the context no name to verify.
        name = getattr(found, "tls_server_name", None) or urlsplit(found.host).hostname
        context.wrap_socket = partial(context.wrap_socket, server_hostname=name)  # type: ignore[method-assign]
        self._client = ApiClient(found)
        self._client.rest_client.pool_manager.connection_pool_kw["ssl_context"] = context

    def _request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """JSON in, JSON out. The client reads the token again when it is due, and tries nothing twice."""
        from urllib3 import Timeout, exceptions  # noqa: PLC0415  # loaded by `_connect`

        configuration = self._client.configuration
        try:
            response = self._client.rest_client.pool_manager.request(
                method,
                configuration.host + path,
                body=None if body is None else json.dumps(body),
                headers=HEADERS | _credentials(configuration),
                timeout=Timeout(connect=CONNECT_S, read=READ_S),
                retries=False,
                preload_content=False,
            )
            content = response.read(BODY_BYTES_MAX, decode_content=True)
            response.release_conn()
        except self._troubles as error:
            if isinstance(error, exceptions.SSLError):
                self._client = None  # the CA may have been replaced, and a TLS context never forgets a CA
            raise Failure(Reason.UNREACHABLE, str(error)) from error
        if not 200 <= response.status < 300:
            kind = _TokenRefused if response.status == HTTPStatus.UNAUTHORIZED else Failure
            raise kind(_reason(response.status), f"HTTP {response.status}: {_message(content)}")
        document = json.loads(content)
        if not isinstance(document, dict):
            msg = "no JSON object"
            raise TypeError(msg)
        return document

    def _find(self, path: str) -> dict[str, Any] | None:
        """The object, or None if the server says that there is none."""
        try:
            return self._request("GET", path)
        except Failure as failure:
            if failure.reason != Reason.MISSING:
                raise
            return None


def _import_library() -> None:
    """Import what `Client._connect` needs, which takes many seconds on a busy machine."""
    with suppress(Exception):  # `Client._connect` meets the same error, and reports it
        import_module("kubernetes.config")
        import_module("kubernetes.client.api_client")


def _credentials(configuration: Any) -> dict[str, str]:
    """The header with the token, if there is a token."""
    headers = {each["key"]: each["value"] for each in configuration.auth_settings().values()}
    if not headers and "authorization" in configuration.api_key:  # kubernetes 36.0.0 overlooks its own token
        return {"authorization": configuration.get_api_key_with_prefix("authorization")}
    return headers


def _tls_context(ca_file: str | None = None) -> ssl.SSLContext:
    """
    Verifies a server's chain and name, against `ca_file` or else the system's CAs.

    Since 3.13, Python also demands keyUsage and key identifiers. The CAs of older clusters lack these extensions, and
    kubectl accepts such CAs.
    """
    context = ssl.create_default_context(cafile=ca_file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def _message(content: bytes) -> str:
    """What a Status object says, or the beginning of whatever came."""
    try:
        return str(json.loads(content)["message"])
    except KeyError, TypeError, ValueError:
        return content[:200].decode(errors="replace")


def _reason(status: int) -> Reason:
    known = {401: Reason.FORBIDDEN, 403: Reason.FORBIDDEN, 404: Reason.MISSING, 409: Reason.CONFLICT}
    return known.get(status, Reason.INVALID if 400 <= status < 500 and status != 429 else Reason.SERVER)
