"""
Turns variables into the settings of obstore.

obstore reads the process's environment by itself, but a node that restores has the variables in files. So each one
that it knows is passed to it, wherever it came from.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from obstore.exceptions import BaseError, UnknownConfigurationKeyError
from obstore.store import from_url

from kvorum.backup.folders import PlaceError

if TYPE_CHECKING:
    from collections.abc import Mapping

_VARIABLES: Final = {
    "s3": {
        "access_key_id": "AWS_ACCESS_KEY_ID",
        "secret_access_key": "AWS_SECRET_ACCESS_KEY",
        "session_token": "AWS_SESSION_TOKEN AWS_TOKEN",
        "region": "AWS_REGION AWS_DEFAULT_REGION",
        "endpoint": "AWS_ENDPOINT_URL_S3 AWS_ENDPOINT_URL AWS_ENDPOINT",
    },
    "gs": {
        "service_account_key": "GOOGLE_SERVICE_ACCOUNT_KEY",
        "service_account": "GOOGLE_SERVICE_ACCOUNT GOOGLE_SERVICE_ACCOUNT_PATH",
        "application_credentials": "GOOGLE_APPLICATION_CREDENTIALS",
    },
    "az": {
        "account_name": "AZURE_STORAGE_ACCOUNT_NAME",
        "account_key": "AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_ACCESS_KEY AZURE_STORAGE_MASTER_KEY",
        "sas_key": "AZURE_STORAGE_SAS_KEY AZURE_STORAGE_SAS_TOKEN",
        "client_id": "AZURE_CLIENT_ID AZURE_STORAGE_CLIENT_ID",
        "client_secret": "AZURE_CLIENT_SECRET AZURE_STORAGE_CLIENT_SECRET",
        "tenant_id": "AZURE_TENANT_ID AZURE_STORAGE_TENANT_ID AZURE_AUTHORITY_ID AZURE_STORAGE_AUTHORITY_ID",
        "authority_host": "AZURE_AUTHORITY_HOST AZURE_STORAGE_AUTHORITY_HOST",
        "endpoint": "AZURE_STORAGE_ENDPOINT AZURE_ENDPOINT",
        "msi_endpoint": "AZURE_MSI_ENDPOINT AZURE_IDENTITY_ENDPOINT",
    },
}
"""The settings that kvorum checks or that have several variables; the first that is set wins."""
_STATIC_KEYS: Final[dict[str, list[tuple[str, ...]]]] = {
    "s3": [("access_key_id", "secret_access_key")],
    "gs": [("service_account_key",), ("service_account",), ("application_credentials",)],
    "az": [("account_key",), ("sas_key",), ("client_id", "client_secret", "tenant_id")],
}
"""With one of these sets of settings, obstore looks for no credentials; the usual one first."""
_PREFIXES: Final = {"s3": "AWS_", "gs": "GOOGLE_", "az": "AZURE_"}
_IGNORED: Final = re.compile(r"[A-Z]+_(BUCKET|BUCKET_NAME|CONTAINER_NAME|ALLOW_\w+|\w*TIMEOUT)")
"""The URL names the bucket, no variable turns the checks of TLS off, and the timeouts are kvorum's."""
_FILES: Final = {
    "AWS_CA_BUNDLE",
    "SSL_CERT_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    *_VARIABLES["gs"]["service_account"].split(),
}
_METADATA_SERVICES: Final = "169.254.0.0/16,metadata.google.internal"


def store_settings(
    url: str, environment: Mapping[str, str], *, cloud_credentials: bool
) -> tuple[dict[str, Any], dict[str, Any]]:
    """
    The ``config`` and the ``client_options`` for a bucket. No request is made.

    Raises:
        PlaceError: Keys are missing, or a value is not valid.
        OSError: The file of a CA cannot be read.
    """
    scheme = url.partition(":")[0]
    variables, keys = _VARIABLES[scheme], _STATIC_KEYS[scheme]
    # A Secret made from a file ends with a line break.
    given = {name: value.strip() for name, value in environment.items() if value.strip()}
    config = {
        setting: given[name]
        for setting, names in variables.items()
        for name in reversed(names.split())
        if name in given
    }
    for setting, value in config.items():
        if setting != "service_account_key" and not value.isprintable():
            message = f"{variables[setting].replace(' ', ' or ')} must be one line of text, saved as UTF-8"
            raise PlaceError(message)
    if not cloud_credentials and not any(all(map(config.get, settings)) for settings in keys):
        usual = " and ".join(variables[setting].split()[0] for setting in keys[0])
        message = (
            f"no keys for {url}: set {usual}, or let kvorum look for the credentials of this machine or pod with "
            "--cloud-credentials"
        )
        raise PlaceError(message)
    endpoint = config.get("endpoint", "https://default")
    if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
        message = f"the endpoint of {url} must have the form https://HOST:PORT or http://HOST:PORT"
        raise PlaceError(message)
    for name in given.keys() - " ".join(variables.values()).split():
        more = config | {name.lower(): given[name]}
        if name.startswith(_PREFIXES[scheme]) and not _IGNORED.fullmatch(name) and _are_known(url, more):
            config = more
    if scheme == "s3":
        config.setdefault("aws_disable_bulk_delete", "true")  # some stores lack that call
        if "endpoint" not in config:  # Object Lock needs it; other vendors may not know it
            config.setdefault("aws_checksum_algorithm", "sha256")
    return config, _client_options(scheme, endpoint, given)


def named_files(environment: Mapping[str, str]) -> dict[str, bytes]:
    """The content of the files with keys and CAs, by which a caller sees that the settings have changed."""
    found = {}
    for name in _FILES & environment.keys():
        with suppress(OSError):  # `store_settings` or obstore says so, if the file is needed
            found[name] = Path(environment[name].strip()).read_bytes()
    return found


def _are_known(url: str, config: Any) -> bool:
    with suppress(BaseError):  # a value is not valid, or others are missing
        try:
            from_url(url, config=config)
        except UnknownConfigurationKeyError:
            return False
    return True


def _client_options(scheme: str, endpoint: str, given: Mapping[str, str]) -> dict[str, Any]:
    def first(*names: str) -> str:
        return next((given[each] for name in names for each in (name, name.lower()) if each in given), "")

    def is_from_file(*names: str) -> bool:
        """What the process has, the HTTP library reads itself, by finer rules."""
        return any(given.get(name) not in {None, os.environ.get(name, "").strip()} for name in names)

    protocol = endpoint.partition(":")[0]
    options: dict[str, Any] = {"allow_http": protocol == "http"}
    if scheme == "s3" and "AWS_CA_BUNDLE" in given:
        options["root_certificate"] = Path(given["AWS_CA_BUNDLE"]).read_bytes()
    elif is_from_file("SSL_CERT_FILE"):
        options["root_certificate"] = Path(given["SSL_CERT_FILE"]).read_bytes()
    proxy = first(f"{protocol.upper()}_PROXY", "ALL_PROXY")
    if proxy and is_from_file(*(name for name in given if name.upper().endswith("_PROXY"))):
        options |= {"proxy_url": proxy, "proxy_excludes": f"{_METADATA_SERVICES},{first('NO_PROXY')}".rstrip(",")}
    return options
