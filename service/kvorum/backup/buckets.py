"""A prefix in S3, Google Cloud Storage or Azure Blob Storage, through obstore."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import obstore
from obstore.exceptions import BaseError
from obstore.store import from_url

from kvorum.backup.folders import PlaceError, name_is_taken
from kvorum.backup.streams import PIECE_BYTES

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Mapping

PART_BYTES: Final = 16 << 20
"""S3 takes 10,000 parts, so a backup may have 156 GiB."""
_PARTS_AT_ONCE: Final = 2

_VARIABLES: Final = {
    "s3": {
        "access_key_id": "AWS_ACCESS_KEY_ID",
        "secret_access_key": "AWS_SECRET_ACCESS_KEY",
        "session_token": "AWS_SESSION_TOKEN",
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
        "account_key": "AZURE_STORAGE_ACCOUNT_KEY AZURE_STORAGE_ACCESS_KEY",
        "sas_key": "AZURE_STORAGE_SAS_KEY AZURE_STORAGE_SAS_TOKEN",
        "client_id": "AZURE_CLIENT_ID",
        "client_secret": "AZURE_CLIENT_SECRET",
        "tenant_id": "AZURE_TENANT_ID",
        "endpoint": "AZURE_STORAGE_ENDPOINT AZURE_ENDPOINT",
    },
}
"""Settings of obstore, and the variables that give each. It reads further ones from the process's environment."""
_STATIC_KEYS: Final[dict[str, list[tuple[str, ...]]]] = {
    "s3": [("access_key_id", "secret_access_key")],
    "gs": [("service_account_key",), ("service_account",), ("application_credentials",)],
    "az": [("account_key",), ("sas_key",), ("client_id", "client_secret", "tenant_id")],
}
"""With one of these sets of settings, obstore looks for no credentials; the usual one first."""
_RETRIES: Final[Any] = {
    "max_retries": 5,
    "retry_timeout": timedelta(minutes=3),
    "backoff": {"init_backoff": timedelta(seconds=0.2), "max_backoff": timedelta(seconds=10), "base": 2},
}


class Bucket:
    """A `Folder` in an object store. Endpoint, region and keys come from the environment."""

    def __init__(
        self, scheme: str, bucket: str, prefix: str, environment: Mapping[str, str], *, cloud_credentials: bool
    ) -> None:
        self._url, self._prefix = f"{scheme}://{bucket}/", prefix
        variables, keys = _VARIABLES[scheme], _STATIC_KEYS[scheme]
        config: Any = {
            setting: value
            for setting, names in variables.items()
            for name in reversed(names.split())
            if (value := environment.get(name, "").strip())  # a Secret made from a file ends with a line break
        }
        for setting, value in config.items():
            if setting != "service_account_key" and not value.isprintable():
                message = f"{variables[setting].replace(' ', ' or ')} must be one line of text, saved as UTF-8"
                raise PlaceError(message)
        if not cloud_credentials and not any(all(map(config.get, settings)) for settings in keys):
            usual = " and ".join(variables[setting].split()[0] for setting in keys[0])
            message = (
                f"no keys for {self._url}: set {usual}, or let kvorum look for the credentials of this machine or "
                "pod with --cloud-credentials"
            )
            raise PlaceError(message)
        endpoint = config.get("endpoint", "https://default")
        if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", endpoint, re.ASCII):
            message = f"the endpoint of {self._url} must have the form https://HOST:PORT or http://HOST:PORT"
            raise PlaceError(message)
        # The timeout covers a whole download, so it is silence that ends a request.
        options: Any = {"allow_http": endpoint.startswith("http://"), "timeout": "7d", "read_timeout": "60s"}
        with self._failing("", "opened"):
            if scheme == "s3" and (authorities := environment.get("AWS_CA_BUNDLE")):
                options["root_certificate"] = Path(authorities).read_bytes()
            self._store = from_url(self._url, config=config, client_options=options, retry_config=_RETRIES)

    def show(self, name: str) -> str:
        """See `Folder`."""
        return self._url + self._prefix + name

    def sizes(self) -> dict[str, int]:
        """See `Folder`."""
        with self._failing("", "listed"):
            found = obstore.list_with_delimiter(self._store, self._prefix or None)["objects"]
        return {entry["path"].rpartition("/")[2]: entry["size"] for entry in found}

    def size(self, name: str) -> int | None:
        """See `Folder`."""
        with self._failing(name, "looked up"), suppress(FileNotFoundError):
            return obstore.head(self._store, self._prefix + name)["size"]
        return None

    def read(self, name: str) -> Generator[bytes, None, None]:
        """See `Folder`."""
        with self._failing(name, "read"):
            yield from map(bytes, obstore.get(self._store, self._prefix + name).stream(PIECE_BYTES))

    def write(self, name: str, pieces: Iterable[bytes], *, replace: bool) -> None:
        """See `Folder`. An upload in parts takes no condition, so the name is looked up before and near its end."""

        def must_be_free() -> None:
            if not replace and self.size(name) is not None:
                raise name_is_taken(self.show(name))

        def checked() -> Iterator[bytes]:
            yield from pieces
            with ThreadPoolExecutor(1) as other:  # obstore calls this, and cannot be entered twice by a thread
                other.submit(must_be_free).result()

        must_be_free()
        path = self._prefix + name
        if clash := self._clash(path):
            raise PlaceError(clash)
        with self._failing(name, "written"):
            obstore.put(self._store, path, checked(), chunk_size=PART_BYTES, max_concurrency=_PARTS_AT_ONCE)

    def _clash(self, path: str) -> str | None:
        """Stores with real directories fail, or drop the object, if one name is both an object and a prefix."""
        with suppress(PlaceError), self._failing("", "listed"):  # the account may have no right to look
            if any(obstore.list(self._store, f"{path}/", chunk_size=1)):
                return f"{self._url}{path} is a prefix; end it with / to save below it, or give another name"
            for above in (path[: slash.start()] for slash in re.finditer("/", path)):
                with suppress(FileNotFoundError):
                    if obstore.head(self._store, above)["size"]:
                        return f"{self._url}{above} is an object, so it can be no prefix; move it, or give another"
        return None

    def delete(self, name: str) -> None:
        """See `Folder`."""
        with self._failing(name, "deleted"), suppress(FileNotFoundError):
            obstore.delete(self._store, self._prefix + name)

    @contextmanager
    def _failing(self, name: str, done: str) -> Iterator[None]:
        try:
            yield
        except BaseException as problem:
            # obstore panics at a setting that it cannot put into a request; that class cannot be imported.
            if not isinstance(problem, BaseError | OSError | ValueError) and type(problem).__name__ != "PanicException":
                raise
            message = f"{self.show(name)} cannot be {done}: {_one_line(str(problem))}"
            raise PlaceError(message) from None


def _one_line(text: str) -> str:
    """The cause in one of obstore's long errors, without the queries of URLs, which may hold a signature."""
    first, _, details = text.partition("\n\nDebug source:")
    if answer := re.search(r"<Code>(.*?)</Code>\s*<Message>([^<\n]*)", first):
        return f"{answer[2]} ({answer[1]})"
    first = re.sub(r".*Error performing \w+ (https?://[^/\s]+).*? - ", r"\1: ", " ".join(first.split())).rstrip(":")
    if re.search(r"status code: 40[13]", first):
        return f"{first}; check the keys and their rights"
    causes = re.findall(r'message: "(.*)"', details)[-1:]
    return re.sub(r"\?\S+|(?<=//)[^/\s]*@", "", ": ".join([first, *causes]))
