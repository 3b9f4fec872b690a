"""A prefix in S3, Google Cloud Storage or Azure Blob Storage, through obstore."""

from __future__ import annotations

import copy
import re
import threading
import time
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from itertools import chain
from math import inf
from typing import TYPE_CHECKING, Any, Final

import obstore
from obstore.exceptions import BaseError, PermissionDeniedError, PreconditionError
from obstore.store import from_url

from kvorum.backup.folders import PlaceError, name_is_taken
from kvorum.backup.store_settings import named_files, store_settings
from kvorum.backup.threads import ahead
from kvorum.backup.upload import Upload

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Mapping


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
LOOK_S: Final = 1.0
"""How often the variables are read again."""
_CHECKSUMS: Final = {"aws_checksum_algorithm": "sha256"}
_SWITCHES: Final = 2
"""One write may turn checksums on, and off again."""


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


class _Link:
    """The connection that all folders of a bucket share. It follows the variables, and the files that they name."""

    def __init__(self, url: str, environment: Mapping[str, str], *, cloud_credentials: bool) -> None:
        self._url, self._environment, self._cloud_credentials = url, environment, cloud_credentials
        self._lock = threading.Lock()
        self._seen: object = None
        self._looked_at = -inf
        self._checksums = False
        self._renew()

    def _renew(self) -> None:
        with self._lock:
            if time.monotonic() - self._looked_at < LOOK_S:
                return
            variables = dict(self._environment.items())
            if (seen := (variables, named_files(variables), self._checksums)) != self._seen:
                config, options = store_settings(self._url, variables, cloud_credentials=self._cloud_credentials)
                self._may_add_checksums = self._url.startswith("s3:") and _CHECKSUMS.keys().isdisjoint(config)
                self._settings = (_CHECKSUMS | config if self._checksums else config), options
                # The timeout covers a whole download, so it is silence that ends a request.
                self._store = self._open({"max_retries": 0}, timeout="7d", read_timeout=timedelta(seconds=SILENCE_S))
            self._seen, self._looked_at = seen, time.monotonic()

    def _open(self, retries: Any, more: Mapping[str, str] | None = None, **timeouts: object) -> Any:
        config: Any = {**self._settings[0], **(more or {})}
        options: Any = self._settings[1] | timeouts
        return from_url(self._url, config=config, client_options=options, retry_config=retries)

    def store(self) -> Any:
        """For a request; it repeats none."""
        self._renew()
        return self._store

    def store_with(self, retries: Any, timeout_s: float) -> Any:
        """For a request that sends much. It has no limit on silence, which would also run while data is sent."""
        self._renew()
        return self._open(retries, timeout=timedelta(seconds=timeout_s))

    def bulk_store(self) -> Any:
        """For deleting many objects in one request; None unless it is S3, and the variables leave that open."""
        if not self._url.startswith("s3:") or "AWS_DISABLE_BULK_DELETE" in self._environment:
            return None
        self._renew()
        more = {"aws_disable_bulk_delete": "false"}
        return self._open({"max_retries": 0}, more, timeout=timedelta(seconds=SILENCE_S))

    def switches_checksums(self, problem: BaseException) -> bool:
        """
        Turn checksums on or off after a refusal that may be about them; False if it is not.

        A bucket with Object Lock refuses data without them, in words that differ from vendor to vendor. Other stores
        refuse data with them, so a guess that was wrong is taken back.
        """
        if not self._may_add_checksums or _status(problem) not in ({"400", "501"} if self._checksums else {"400"}):
            return False
        self._checksums, self._looked_at = not self._checksums, -inf
        return True


class Bucket:
    """
    A `Folder` in an object store. Endpoint, region and keys come from the environment, and may change.

    obstore has one budget of retries for a whole download, so requests are repeated here. Only those of an upload are
    left to it, since it gives no access to single parts.
    """

    def __init__(
        self, scheme: str, bucket: str, prefix: str, environment: Mapping[str, str], *, cloud_credentials: bool
    ) -> None:
        self._url, self._prefix = f"{scheme}://{bucket}/", prefix
        self._reached = False
        with self._failing("", "opened"):
            self._link = _Link(self._url, environment, cloud_credentials=cloud_credentials)

    @property
    def _store(self) -> Any:
        return self._link.store()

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

    def read(self, name: str) -> Generator[bytes]:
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
        upload, patience, switched = Upload(checked(), (_PARTS_AT_ONCE + 1) * PART_BYTES), _Patience(), 0
        with self._failing(name, "written"):
            while problem := upload.run(partial(self._put, path)):
                if upload.ended and not replace and not _is_passing(problem) and self.size(name) == upload.size:
                    return  # the last answer was lost, and the repeated request found the upload gone
                switches = switched < _SWITCHES and self._link.switches_checksums(problem)
                switched += switches
                if not upload.can_repeat or not (switches or self._waited(problem, patience)):
                    raise problem
        # Older backups are deleted on the strength of this one, so one answer is not enough.
        if not replace and all(self.size(name) != upload.size for _ in range(2)):
            message = f"{self.show(name)} cannot be written: the store has taken it, but does not have it"
            raise PlaceError(message)

    def _put(self, path: str, pieces: Iterator[bytes]) -> None:
        # A small object must not wait for a lost answer as long as a whole part may take.
        head, size = [], 0
        while size < PART_BYTES and (piece := next(pieces, b"")):
            head.append(piece)
            size += len(piece)
        part_s = PART_S if size >= PART_BYTES else _sending_s(size)
        pause = timedelta(seconds=PAUSE_S_MAX)
        retries = {
            "max_retries": round(PATIENCE_S / PAUSE_S_MAX) + 4,  # the first pauses are shorter
            "retry_timeout": timedelta(seconds=part_s + PATIENCE_S),
            "backoff": {"init_backoff": pause / 6, "max_backoff": pause, "base": 8},
        }
        store, stream = self._link.store_with(retries, part_s), (piece for piece in chain(head, pieces))
        obstore.put(store, path, stream, chunk_size=PART_BYTES, max_concurrency=_PARTS_AT_ONCE)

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

    def delete(self, *names: str) -> None:
        """See `Folder`. S3 takes 1,000 names in one request; a store that refuses that gets them one by one."""
        with suppress(PlaceError), self._failing("", "deleted"):
            if len(names) > 1 and (store := self._link.bulk_store()) is not None:
                obstore.delete(store, [self._prefix + name for name in names])
                return
        for _, deleted in ahead(self._delete, names):
            deleted.result()

    def _delete(self, name: str) -> None:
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
        is_slow, switched = False, 0

        def send() -> None:
            nonlocal is_slow
            store = self._link.store_with({"max_retries": 0}, _sending_s(len(data))) if is_slow else self._store
            try:
                obstore.put(store, self._prefix + name, data, use_multipart=False)
            except BaseError as problem:
                is_slow |= "kind: Timeout" in str(problem)
                raise

        with self._failing(name, "written"):
            while True:
                try:
                    return self._ask(send)
                except (BaseError, OSError) as problem:
                    if not _is_passing(problem) and self._holds(name, data):
                        return None  # an answer was lost, and the store refuses to overwrite
                    if switched >= _SWITCHES or not self._link.switches_checksums(problem):
                        raise
                    switched += 1

    def _holds(self, name: str, data: bytes) -> bool:
        with suppress(PlaceError):
            return self.size(name) == len(data) and b"".join(self.read(name)) == data
        return False

    def prune(self) -> None:
        """See `Folder`. A prefix is gone with its last object."""

    def _ask[T](self, request: Callable[[], T]) -> T:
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


def _sending_s(size: int) -> float:
    """The time for a request with so many bytes, on a slow link."""
    return SILENCE_S + size / SLOW_BYTES_PER_S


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
