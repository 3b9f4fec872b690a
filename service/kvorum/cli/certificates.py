"""``kvorum certificates``: keeps a CA and a certificate in Secrets of Kubernetes; the Helm chart runs it."""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING, Annotated, TypeVar

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import fail, usage_error
from kvorum.core.exit_codes import ExitCode
from kvorum.kubernetes.client import Failure
from kvorum.kubernetes.credentials import CredentialsApi
from kvorum.security.authority import keep_authority, keep_certificate

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

T = TypeVar("T")


@command("certificates")
def certificates(
    names: Annotated[list[str], typer.Argument(help="The host names and addresses that the certificate is valid for.")],
    secret: Annotated[str, typer.Option("--secret", help="The Secret for the certificate.")],
    ca_secret: Annotated[str, typer.Option("--ca-secret", help="The Secret for the CA that signs the certificate.")],
) -> None:
    """Create or renew a certificate in a Kubernetes Secret, and create a missing CA. The Helm chart runs this."""
    keep(secret, ca_secret, names)


def keep(secret: str, ca_secret: str, names: Sequence[str], kubeconfig: Path | None = None) -> None:
    """Make what is missing, and renew what expires soon; ends the command if the API does not allow it."""
    namespace = os.environ.get("POD_NAMESPACE")
    if not namespace:
        usage_error("this runs in a pod of Kubernetes: POD_NAMESPACE is not set")
    asyncio.run(_keep(CredentialsApi(namespace, kubeconfig=kubeconfig), secret, ca_secret, names))


async def _keep(api: CredentialsApi, secret: str, ca_secret: str, names: Sequence[str]) -> None:
    try:
        authority, _ = _worked(
            ca_secret, await api.keep_secret(ca_secret, lambda held: keep_authority(held, ca_secret))
        )
        found = await api.keep_secret(secret, lambda held: keep_certificate(held, authority, names))
        _, changed = _worked(secret, found)
        print(f"Secret {secret}: {'there is a new certificate' if changed else 'the certificate is good'}")
    finally:
        api.close()


def _worked(secret: str, answer: T | Failure) -> T:
    if isinstance(answer, Failure):
        fail(f"Secret {secret} cannot be kept: {answer.text}", ExitCode.FAILED)
    return answer
