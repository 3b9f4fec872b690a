"""`kvorum` with a report of what RocksDB has counted in all stores of the process: at `ASK`, and at the end."""

import json
import os
import re
import signal
from collections import Counter
from weakref import WeakSet

import kvorum.cli
from kvorum.statemachine.upkeep.garbage import Garbage
from kvorum.statemachine.upkeep.sweep import Sweeper
from kvorum.storage import rocksdict_engine
from kvorum.storage.rocksdb import IteratorView

ASK = signal.SIGURG
"""A signal that nodes don't use."""
MARK = "RocksDB has counted "
GARBAGE_COUNTED_TO = "the version up to which the garbage is counted"
OPEN_VIEWS = "open views"
TICKERS = {
    "rows read": (
        "number.keys.read",
        "number.multiget.keys.read",
        "number.db.seek",
        "number.db.next",
        "number.db.prev",
    ),
    "rows skipped": ("number.iter.skip",),
    "rows written": ("number.keys.written",),
    "bytes read": ("bytes.read", "number.multiget.bytes.read", "db.iter.bytes.read"),
    "bytes written": ("bytes.written",),
    "bytes compacted": ("compact.read.bytes",),
}


def reports(output: str) -> list[Counter[str]]:
    """All that a process has printed, the latest last."""
    return [Counter(json.loads(counts)) for counts in re.findall(rf"{MARK}(.*)\n", output)]


def main() -> None:
    """Only a command begins a sweep, so that no timer adds to the counts."""
    of_all_stores, make_options = [], rocksdict_engine._options
    notes, count_garbage = {}, Garbage.count
    views, open_view = WeakSet(), IteratorView.__init__

    def noted_view(view, *arguments):
        views.add(view)
        open_view(view, *arguments)

    def noted_count(garbage, low_watermark):
        if not (has_more := count_garbage(garbage, low_watermark)):
            notes[GARBAGE_COUNTED_TO] = low_watermark
        return has_more

    def remembered_options(*arguments):
        of_all_stores.append(make_options(*arguments))
        return of_all_stores[-1]

    def report(*_):
        notes[OPEN_VIEWS] = len(views)
        tickers = Counter()
        for options in of_all_stores:
            for name, count in re.findall(r"rocksdb\.(\S+) COUNT : (\d+)", options.get_statistics()):
                tickers[name] += int(count)
        counts = {what: sum(tickers[name] for name in names) for what, names in TICKERS.items()}
        os.write(1, f"{MARK}{json.dumps(counts | notes)}\n".encode())

    rocksdict_engine._options = remembered_options
    IteratorView.__init__ = noted_view
    Garbage.count = noted_count
    Sweeper.due = lambda *_, **__: False
    signal.signal(ASK, report)
    try:
        kvorum.cli.main()
    finally:
        report()


if __name__ == "__main__":
    main()
