"""Encrypts and decrypts streams in the age format (age-encryption.org/v1), with pyrage."""

from __future__ import annotations

import hashlib
import io
import threading
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

from kvorum.backup.chunks import SnapshotFileError
from kvorum.backup.streams import PIECE_BYTES, as_file, require
from kvorum_idl.text import decode_text

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
    from pathlib import Path

MAGIC: Final = b"age-encryption.org/"
_SECRET: Final = "AGE-SECRET-KEY-"  # noqa: S105 - how every secret key begins
_KEY_FILE_BYTES_MAX: Final = 1 << 20


class WrongKeyError(SnapshotFileError):
    """The backup is encrypted, and no given identity opens it."""


def _pyrage() -> Any:
    require("pyrage", "encryption")
    import pyrage  # noqa: PLC0415 - an extra

    return pyrage


def parse_recipients(texts: Iterable[str]) -> list[object]:
    """Public keys of age (``age1...``) or SSH."""
    recipients = []
    for text in map(str.strip, texts):
        pyrage = _pyrage()
        try:
            recipients.append((pyrage.ssh if text.startswith("ssh-") else pyrage.x25519).Recipient.from_str(text))
        except pyrage.RecipientError as problem:
            shown = "a secret key" if _SECRET in text.upper() or "PRIVATE" in text else repr(text)
            message = f"{shown} is no recipient: give a public key, age1..., as age-keygen -y prints it"
            if text.startswith("age1") and "1" in text.removeprefix("age1"):  # the last 1 ends the key's type
                message = f"{text[:20]}... is a post-quantum key or that of a plugin; kvorum takes X25519 and SSH keys"
            raise SnapshotFileError(message) from problem
    return recipients


def fingerprints(texts: Iterable[str]) -> list[str]:
    """Short names of public keys. An encrypted file does not say for whom it is, so its writer reports these."""
    return sorted({hashlib.sha256(" ".join(text.split()[:2]).encode()).hexdigest()[:16] for text in texts})


def read_identities(paths: Iterable[Path]) -> list[object]:
    """The secret keys in files of age-keygen, or of ssh-keygen without a passphrase."""
    identities = []
    for path in paths:
        pyrage = _pyrage()
        shown = "a secret key in place of its file" if _SECRET in str(path).upper() else path
        try:
            with path.open("rb") as file:
                text = decode_text(file.read(_KEY_FILE_BYTES_MAX), "replace")
            lines = [line.strip() for line in text.splitlines()]
            if "PRIVATE KEY-----" in text:
                found = [pyrage.ssh.Identity.from_buffer("\n".join([*lines, ""]).encode())]
            else:
                found = [pyrage.x25519.Identity.from_str(line) for line in lines if line.startswith(_SECRET)]
        except OSError as problem:
            message = f"the identity ({shown}) cannot be read: {problem.strerror or problem}"
            raise SnapshotFileError(message) from None
        except pyrage.IdentityError as problem:
            message = f"{path} holds a key that cannot be used: {problem}"
            raise SnapshotFileError(message) from problem
        if not found:
            message = f"{path} holds no identity: expected a line {_SECRET}1..., as age-keygen writes it"
            raise SnapshotFileError(message)
        identities += found
    return identities


def encrypted(pieces: Iterator[bytes], recipients: Sequence[object]) -> Generator[bytes]:
    """The stream, for each of the recipients to open."""
    pyrage = _pyrage()
    yield from _through(lambda source, sink: pyrage.encrypt_io(source, sink, list(recipients)), pieces)


def decrypted(pieces: Iterator[bytes], identities: Sequence[object]) -> Generator[bytes]:
    """The plain stream; each piece is authenticated before it is yielded."""
    if not identities:
        message = "it is encrypted: give the file with its secret key (--identity, [restore] identity_file)"
        raise WrongKeyError(message)
    pyrage = _pyrage()
    try:
        yield from _through(lambda source, sink: pyrage.decrypt_io(source, sink, list(identities)), pieces)
    except (pyrage.DecryptError, OSError) as problem:
        if "No matching keys" in str(problem):
            message = "it is encrypted to other keys than the given identity (--identity, [restore] identity_file)"
            raise WrongKeyError(message) from problem
        message = f"it is damaged or was cut short (age: {' '.join(str(problem).split())})"
        raise SnapshotFileError(message) from problem


def _through(copy: Callable[[Any, Any], None], pieces: Iterator[bytes]) -> Generator[bytes]:
    """
    Yield what ``copy`` writes to its second file while it reads the pieces from its first.

    It runs in a thread, since it returns only at the end. The pieces are fetched in the caller's thread, so that their
    errors and Ctrl-C arrive unchanged, and the thread never waits for anything but this generator.
    """
    wanted, done = object(), object()
    inbox: SimpleQueue[bytes] = SimpleQueue()
    outbox: SimpleQueue[object] = SimpleQueue()

    def fetch() -> bytes:
        outbox.put(wanted)
        return inbox.get()

    class Sink(io.RawIOBase):
        def writable(self) -> bool:
            return True

        def write(self, data: Any) -> int:
            outbox.put(bytes(data))
            return len(data)

    def run() -> None:
        try:
            with io.BufferedWriter(Sink(), PIECE_BYTES) as sink:
                copy(as_file(iter(fetch, b"")), sink)
            outbox.put(done)
        except BaseException as problem:  # noqa: BLE001 - raised in the caller's thread; a panic is no Exception
            outbox.put(problem)

    thread = threading.Thread(target=run, name="kvorum-age", daemon=True)
    thread.start()
    try:
        while (item := outbox.get()) is not done:
            if isinstance(item, BaseException):
                raise item
            if isinstance(item, bytes):
                yield item
            else:
                inbox.put(next(filter(None, pieces), b""))
    finally:
        inbox.put(b"")
        thread.join()
