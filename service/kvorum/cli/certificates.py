"""``kvorum certificates``: keeps a CA and a certificate in Secrets of Kubernetes; the Helm chart runs it."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from typing import TYPE_CHECKING, Annotated, Final

import typer

from kvorum.cli.declare import command
from kvorum.cli.output import fail, usage_error
from kvorum.core.exit_codes import ExitCode
from kvorum.kubernetes.client import Failure
from kvorum.kubernetes.credentials import CredentialsApi
from kvorum.security.authority import flaw_of_authority, keep_authority, keep_certificate

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

CONSENT: Final = {"new": b"true"}
"""With this content in the Secret of the CA, an operator asks for a new CA."""


@command("certificates")
def certificates(
    names: Annotated[list[str], typer.Argument(help="The host names and addresses that the certificate is valid for.")],
    secret: Annotated[str, typer.Option("--secret", help="The Secret for the certificate.")],
    ca_secret: Annotated[str, typer.Option("--ca-secret", help="The Secret for the CA that signs the certificate.")],
    *,
    in_use: Annotated[
        bool, typer.Option("--in-use", envvar="CA_IN_USE", help="Create no CA, even if both Secrets are missing.")
    ] = False,
) -> None:
    """Create or renew a certificate in a Kubernetes Secret, and create the first CA. The Helm chart runs this."""
    keep(secret, ca_secret, names, is_in_use=in_use)


def keep(
    secret: str, ca_secret: str, names: Sequence[str], kubeconfig: Path | None = None, *, is_in_use: bool = False
) -> None:
    """Make what is missing, and renew what expires soon; ends the command if that would change the CA unasked."""
    namespace = os.environ.get("POD_NAMESPACE")
    if not namespace:
        usage_error("this runs in a pod of Kubernetes: POD_NAMESPACE is not set")
    with closing(CredentialsApi(namespace, kubeconfig=kubeconfig)) as api:
        authority, held = (_keep_secret(api, name, dict)[0] for name in (ca_secret, secret))
        flaw = flaw_of_authority(authority, held, is_in_use=is_in_use)
        if flaw and authority != CONSENT:
            usage_error(_advice(namespace, ca_secret, flaw))  # at this exit code, the chart's job stops trying
        authority = keep_authority(authority, ca_secret)
        _keep_secret(api, ca_secret, lambda _: authority)
        _, changed = _keep_secret(api, secret, lambda held: keep_certificate(held, authority, names))
    print(f"Secret {secret}: {'there is a new certificate' if changed else 'the certificate is good'}")


def _advice(namespace: str, ca_secret: str, flaw: str) -> str:
    return (
        f"Secret {ca_secret} {flaw}. Nothing was changed, because a new CA locks out every program that holds the old "
        "one. Restore the Secret, and run this job again (docs/operations/encrypt.md#if-the-ca-is-lost). "
        "If you have no copy, this asks the next job for a new CA: "
        f"kubectl -n {namespace} delete secret {ca_secret} --ignore-not-found && "
        f"kubectl -n {namespace} create secret generic {ca_secret} --from-literal=new=true"
    )


def _keep_secret(
    api: CredentialsApi, name: str, change: Callable[[Mapping[str, bytes]], dict[str, bytes]]
) -> tuple[dict[str, bytes], bool]:
    answer = asyncio.run(api.keep_secret(name, change))
    if isinstance(answer, Failure):
        fail(f"Secret {name} cannot be kept: {answer.text}", ExitCode.FAILED)
    return answer
