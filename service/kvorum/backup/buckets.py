"""A prefix in S3, Google Cloud Storage or Azure Blob Storage, through obstore."""

from __future__ import annotations

import copy
import re
import time
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import obstore
from obstore.exceptions import BaseError, PermissionDeniedError, PreconditionError
from obstore.store import from_url

from kvorum.backup.folders import PlaceError, name_is_taken
from kvorum.backup.store_settings import store_settings
from kvorum.backup.upload import Upload

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Mapping

T = TypeVar("T")

PART_BYTES: Final = 16 << 20
"""S3 takes 10,000 parts, so a backup may have 156 GiB."""
_PARTS_AT_ONCE: Final = 2

PATIENCE_S: Final = 120.0
"""How long the store may fail without any progress."""
PAUSE_S_MAX: Final = 3.0
UNREACHED_S: Final = 2.0
"""The patience with an endpoint that has never taken a connection, which is more likely mistyped than down."""
SILENCE_S: Final = 60.0
"""A request without a body is made again if nothing arrives for so long."""
PART_S: Final = 3600.0
"""The time for a part, since obstore does not tell how far one has got. TCP notices a dead link much sooner."""
SLOW_BYTES_PER_S: Final = 10 << 10


class _Patience:
    """Paces the attempts since the last progress."""

    def __init__(self) -> None:
        self._began, self._pause_s = time.monotonic(), 0.0

    def wait(self, limit_s: float) -> bool:
        """Pause before another attempt; False if the time is over."""
        if time.monotonic() - self._began >= limit_s:
            return False
        time.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s or PAUSE_S_MAX / 32, PAUSE_S_MAX)
        return True


class Bucket:
    """
    A `Folder` in an object store. Endpoint, region and keys come from the environment.

    obstore has one budget of retries for a whole download, so requests are repeated here. Only those of an upload are
    left to it, since it gives no access to single parts.
    """

    def __init__(
        self, scheme: str, bucket: str, prefix: str, environment: Mapping[str, str], *, cloud_credentials: bool
    ) -> None:
        self._url, self._prefix = f"{scheme}://{bucket}/", prefix
        self._reached, self._top = False, self
        with self._failing("", "opened"):
            self._config, self._options = store_settings(self._url, environment, cloud_credentials=cloud_credentials)
            self._store = self._connect()

    def _connect(self) -> Any:
        # The timeout covers a whole download, so it is silence that ends a request.
        return self._open({"max_retries": 0}, timeout="7d", read_timeout=timedelta(seconds=SILENCE_S))

    def _open(self, retries: Any, **timeouts: object) -> Any:
        config: Any = self._config
        options: Any = self._options | timeouts
        return from_url(self._url, config=config, client_options=options, retry_config=retries)

    def show(self, name: str) -> str:
        """See `Folder`."""
        return self._url + self._prefix + name

    def sizes(self) -> dict[str, int]:
        """See `Folder`."""
        with self._failing("", "listed"):
            found = self._ask(lambda: obstore.list_with_delimiter(self._store, self._prefix or None))["objects"]
        return {entry["path"].rpartition("/")[2]: entry["size"] for entry in found}

    def size(self, name: str) -> int | None:
        """See `Folder`."""
        with self._failing(name, "looked up"), suppress(FileNotFoundError):
            try:
                return self._ask(lambda: obstore.head(self._store, self._prefix + name))["size"]
            except PermissionDeniedError:
                with suppress(PlaceError):  # Ceph says so of a missing object, if only a prefix may be listed
                    return self.sizes().get(name)
                raise
        return None

    def read(self, name: str) -> Generator[bytes, None, None]:
        """See `Folder`. After a break it goes on where it was, unless the object was replaced."""
        offset, size, patience = 0, None, _Patience()
        options: Any = {}
        with self._failing(name, "read"):
            while offset != size:
                try:
                    answer = obstore.get(self._store, self._prefix + name, options=options)
                    self._reached, size = True, answer.meta["size"]
                    if (tag := answer.meta["e_tag"]) and not tag.startswith("W/"):  # a weak one never matches
                        options["if_match"] = tag
                    for piece in answer.stream(1):  # a break loses what obstore has gathered
                        offset += len(piece)
                        yield bytes(piece)
                        options["range"], patience = {"offset": offset}, _Patience()
                except PreconditionError:
                    message = f"{self.show(name)} was replaced while it was read"
                    raise PlaceError(message) from None
                except BaseError as problem:
                    if not self._waited(problem, patience):
                        raise
                else:
                    return

    def write(self, name: str, pieces: Iterable[bytes], *, replace: bool) -> None:
        """See `Folder`. An upload in parts takes no condition, so the name is looked up before and near its end."""

        def must_be_free() -> None:
            if not replace and self.size(name) is not None:
                raise name_is_taken(self.show(name))

        def checked() -> Iterator[bytes]:
            yield from pieces
            must_be_free()

        must_be_free()
        path = self._prefix + name
        if clash := self._clash(path):
            raise PlaceError(clash)
        upload, patience = Upload(checked(), (_PARTS_AT_ONCE + 1) * PART_BYTES), _Patience()
        with self._failing(name, "written"):
            while problem := upload.run(partial(self._put, path)):
                if upload.ended and not replace and not _is_passing(problem) and self.size(name) == upload.size:
                    return  # the last answer was lost, and the repeated request found the upload gone
                if not upload.can_repeat or not (self._adds_checksums(problem) or self._waited(problem, patience)):
                    raise problem

    def _put(self, path: str, pieces: Iterator[bytes]) -> None:
        pause = timedelta(seconds=PAUSE_S_MAX)
        retries = {
            "max_retries": round(PATIENCE_S / PAUSE_S_MAX) + 4,  # the first pauses are shorter
            "retry_timeout": timedelta(seconds=PART_S + PATIENCE_S),
            "backoff": {"init_backoff": pause / 6, "max_backoff": pause, "base": 8},
        }
        # No read_timeout: it also runs while a part is being sent.
        store = self._open(retries, timeout=timedelta(seconds=PART_S))
        obstore.put(store, path, pieces, chunk_size=PART_BYTES, max_concurrency=_PARTS_AT_ONCE)

    def _adds_checksums(self, problem: BaseException) -> bool:
        """A bucket with Object Lock refuses parts without them, in words that differ from vendor to vendor."""
        if _status(problem) != "400" or not self._url.startswith("s3:") or "aws_checksum_algorithm" in self._config:
            return False
        self._config["aws_checksum_algorithm"] = "sha256"
        return True

    def _clash(self, path: str) -> str | None:
        """Stores with real directories fail, or drop the object, if one name is both an object and a prefix."""
        with suppress(PlaceError), self._failing("", "listed"):  # the account may have no right to look
            if self._ask(lambda: any(obstore.list(self._store, f"{path}/", chunk_size=1))):
                return f"{self._url}{path} is a prefix; end it with / to save below it, or give another name"
            for above in (path[: slash.start()] for slash in re.finditer("/", path)):
                with suppress(FileNotFoundError):
                    if self._ask(partial(obstore.head, self._store, above))["size"]:
                        return f"{self._url}{above} is an object, so it can be no prefix; move it, or give another"
        return None

    def delete(self, name: str) -> None:
        """See `Folder`."""
        with self._failing(name, "deleted"), suppress(FileNotFoundError):
            self._ask(lambda: obstore.delete(self._store, self._prefix + name))

    def below(self, name: str) -> Bucket:
        """See `Folder`."""
        inner = copy.copy(self)
        inner._prefix += f"{name}/"  # noqa: SLF001 - of this class
        return inner

    def folders(self) -> list[str]:
        """See `Folder`."""
        with self._failing("", "listed"):
            found = self._ask(lambda: obstore.list_with_delimiter(self._store, self._prefix or None))
        return [path.rstrip("/").rpartition("/")[2] for path in found["common_prefixes"]]

    def put(self, name: str, data: bytes) -> None:
        """See `Folder`. Sending counts as silence, so after a timeout it gets the time that a slow link needs."""
        store = self._top._store  # noqa: SLF001 - of this class

        def send() -> None:
            nonlocal store
            try:
                obstore.put(store, self._prefix + name, data, use_multipart=False)
            except BaseError as problem:
                if "kind: Timeout" in str(problem):
                    seconds = SILENCE_S + len(data) / SLOW_BYTES_PER_S
                    store = self._open({"max_retries": 0}, timeout=timedelta(seconds=seconds))
                raise

        with self._failing(name, "written"):
            try:
                self._ask(send)
            except BaseError as problem:
                if not self._adds_checksums(problem):
                    raise
                self._top._store = self._connect()  # noqa: SLF001 - for all folders below it
                self.put(name, data)

    def prune(self) -> None:
        """See `Folder`. A prefix is gone with its last object."""

    def _ask(self, request: Callable[[], T]) -> T:
        patience = _Patience()
        while True:
            try:
                answer = request()
            except (BaseError, FileNotFoundError) as problem:
                if not self._waited(problem, patience):
                    raise
            else:
                self._reached = True
                return answer

    def _waited(self, problem: BaseException, patience: _Patience) -> bool:
        """Pause, if another attempt is worth it."""
        self._reached |= "kind: Connect" not in str(problem)
        return _is_passing(problem) and patience.wait(PATIENCE_S if self._reached else UNREACHED_S)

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


def _status(problem: BaseException) -> str:
    """The status of the store's answer; empty if there was none. obstore tells it only in words."""
    found = re.search(r"status code: (\d{3})", str(problem))
    return found[1] if found else ""


def _is_passing(problem: BaseException) -> bool:
    """Whether the store is busy, or the connection failed."""
    status = _status(problem)
    return status in {"408", "429", "500", "502", "503", "504"} if status else "HttpError" in str(problem)


def _one_line(text: str) -> str:
    """The cause in one of obstore's long errors, without the queries of URLs, which may hold a signature."""
    first, _, details = text.partition("\n\nDebug source:")
    if answer := re.search(r"<Code>(.*?)</Code>\s*<Message>([^<\n]*)", first):
        return f"{answer[2]} ({answer[1]})"
    first = re.sub(r".*Error performing \w+ (https?://[^/\s]+).*? - ", r"\1: ", " ".join(first.split())).rstrip(":")
    if re.search(r"status code: 40[13]", first):
        return f"{first}; check the keys and their rights"
    causes = re.findall(r'message: "(.*)"', details)[-1:]
    if refused := re.search(r"InvalidCertificate\(\s*(\w+)", details):
        causes = [f"its certificate is refused ({refused[1]}); name a private CA in AWS_CA_BUNDLE or SSL_CERT_FILE"]
    elif "kind: Timeout" in details:
        causes = ["timed out"]
    return re.sub(r"\?\S+|(?<=//)[^/\s]*@", "", ": ".join([first, *causes]))
