"""One program of the benchmark: it repeats a call for some time, and checks the answers."""

from __future__ import annotations

import random
import time
from collections import Counter
from dataclasses import dataclass
from typing import Any, Final

from bench.programs.stores import FILL_BATCH, PAGE, STORES, TTL_S, Record

CALLS: Final = ("get", "set", "set-ttl", "add", "transfer", "lock", "scan-100", "write-100")
LEADER_READ: Final = "get-leader"
"""A get that asks no quorum. It counts in no mean, because only Redis reads that way."""
READS: Final = ("get", "scan-100")
OVERWRITTEN_SCAN: Final = "scan-overwritten"
OVERWRITTEN_KEYS: Final = 10_000
OVERWRITES: Final = 4
"""That scan reads among so many keys, each of which was just written so many times."""
TEXT_LENGTH: Final = 200
ACCOUNTS: Final = 2000
READ_BACK: Final = 20
"""Of how many keys that were written in a run the values are checked."""


class WrongAnswerError(Exception):
    """A store did not give back what it was given."""


@dataclass(frozen=True)
class Run:
    """What all programs of one store do at the same time."""

    call: str
    name: str
    """Prefix of the keys that it makes; no other run has it."""
    text: str
    """What it writes into records."""
    begin: float
    end: float


@dataclass(frozen=True)
class Outcome:
    """What one program did in a run."""

    numbers: list[int]
    """Of the record that each call was about."""
    seconds: float
    cpu_seconds: float


def random_text() -> str:
    """The larger part of a record."""
    return random.randbytes(TEXT_LENGTH // 2).hex()


def _expect(found: object, expected: object, what: str) -> None:
    if found != expected:
        raise WrongAnswerError(f"{what}: expected {expected!r}, got {found!r}")


class Program:
    """A connection to a store that holds the records 0 to ``keys`` - 1."""

    def __init__(self, store: str, address: str, keys: int) -> None:
        self.store = STORES[store](address)
        self.keys = keys

    def close(self) -> None:
        """Close the connection."""
        self.store.close()

    def fill(self) -> None:
        """Write all records."""
        for first in range(0, self.keys, FILL_BATCH):
            numbers = range(first, min(first + FILL_BATCH, self.keys))
            self.store.write([(number, {"text": random_text(), "n": number}) for number in numbers])

    def overwrite(self) -> None:
        """Prepare the records of `OVERWRITTEN_SCAN`."""
        for first in [*range(0, min(self.keys, OVERWRITTEN_KEYS), PAGE)] * OVERWRITES:
            self.store.write([(number, {"text": random_text(), "n": number}) for number in _page_of(first)])

    def repeat(self, run: Run) -> Outcome:
        """Call at least once, with random records."""
        call, numbers = getattr(self, "_" + run.call.replace("-", "_")), []
        time.sleep(max(0.0, run.begin - time.monotonic()))
        cpu = time.process_time()
        while True:
            numbers.append(random.randrange(self.keys))
            call(run, numbers[-1])
            if (now := time.monotonic()) >= run.end:
                return Outcome(numbers, now - run.begin, time.process_time() - cpu)

    def read_back(self, run: Run, numbers: list[int]) -> None:
        """Check what the calls of all programs left in the store."""
        if run.call == "add":
            _expect(self.store.get(run.name, 0), len(numbers), "the counter")
        elif run.call == "transfer":
            for account, count in Counter(number % ACCOUNTS for number in numbers).most_common(READ_BACK):
                balances = [self.store.get(run.name + side, account) for side in "ab"]
                _expect(balances, [-count, count], f"accounts {account}")
        elif run.call in ("set", "set-ttl", "write-100"):
            for number in numbers[-READ_BACK:]:
                found = self.store.record(number) if run.call == "write-100" else self.store.get(run.name, number)
                _expect(found, {"text": run.text, "n": number}, f"{run.call} {number}")

    def _get(self, _: Run, number: int) -> None:
        if _number_of(record := self.store.record(number)) != number:
            _expect(record, f"record {number}", "get")

    def _get_leader(self, _: Run, number: int) -> None:
        if _number_of(record := self.store.record_at_leader(number)) != number:
            _expect(record, f"record {number}", LEADER_READ)

    def _set(self, run: Run, number: int) -> None:
        self.store.set(run.name, number, {"text": run.text, "n": number}, None)

    def _set_ttl(self, run: Run, number: int) -> None:
        self.store.set(run.name, number, {"text": run.text, "n": number}, TTL_S)

    def _add(self, run: Run, _: int) -> None:
        self.store.add(run.name)

    def _transfer(self, run: Run, number: int) -> None:
        self.store.transfer(run.name + "a", run.name + "b", number % ACCOUNTS)

    def _lock(self, run: Run, number: int) -> None:
        self.store.lock(run.name, number)

    def _scan_100(self, _: Run, number: int) -> None:
        _expect(sorted(map(_number_of, self.store.scan(number // PAGE))), list(_page_of(number)), "scan")

    def _scan_overwritten(self, run: Run, number: int) -> None:
        self._scan_100(run, number % OVERWRITTEN_KEYS)

    def _write_100(self, run: Run, number: int) -> None:
        self.store.write([(each, {"text": run.text, "n": each}) for each in _page_of(number)])


def _page_of(number: int) -> range:
    return range(number - number % PAGE, number - number % PAGE + PAGE)


def _number_of(record: Record | None) -> int:
    """-1 unless it is whole."""
    return record["n"] if record and len(record["text"]) == TEXT_LENGTH else -1


_own: list[Program] = []


def connect(store: str, address: str, keys: int) -> None:
    """Make this process a program."""
    _own.append(Program(store, address, keys))


def do(method: str, *arguments: object) -> Any:
    """Call a method of this process's program. Errors become text, as those of gRPC can't be pickled."""
    try:
        return getattr(_own[0], method)(*arguments)
    except Exception as error:
        raise RuntimeError(f"{type(_own[0].store).__name__}: {type(error).__name__}: {error}") from error
