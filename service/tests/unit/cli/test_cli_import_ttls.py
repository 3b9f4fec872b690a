"""Keys that had one end keep it, however far apart an import commits them."""

import json
import subprocess
import time
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from kvorum.cli import imports
from kvorum.cli.commands import app
from kvorum_client import Transaction

pytestmark = pytest.mark.slow

TTL_S = 600
AHEAD = {"kvorum_export": 1, "time": "2200-01-01T00:00:00Z"}
OLD = {"kvorum_export": 1, "time": "2020-01-01T00:00:00Z"}


@pytest.fixture
def ends(monkeypatch, tmp_path):
    """Imports three keys, each in its own commit. Returns when they end, by a clock that only those commits move."""
    clock, found, commit = [time.time()], {}, Transaction.commit
    monkeypatch.setattr(imports, "time", SimpleNamespace(time=lambda: clock[0]))
    monkeypatch.setattr("kvorum.export.batches.COMMIT_KEYS", 1)

    def imported(first, options, delays_s, *, piped=False):
        began, delays = clock[0], iter(delays_s)

        async def late(self):
            clock[0] += next(delays, 0)
            found.update({each.key: clock[0] + each.ttl_ms / 1000 - began for each in self.operations})
            return await commit(self)

        monkeypatch.setattr(Transaction, "commit", late)
        lines = [{"key": key, "value": 1, "ttl": TTL_S} for key in "abc"]
        file = tmp_path / "lines"
        file.write_text(
            "".join(f"{json.dumps(line)}\n" for line in ([first, *lines, {"kvorum_end": 3}] if first else lines))
        )
        with subprocess.Popen(["cat", file], stdout=subprocess.PIPE) as cat:
            source = f"/dev/fd/{cat.stdout.fileno()}" if piped else str(file)
            done = CliRunner().invoke(app, ["import", source, "--url", f"file:{tmp_path}/db", *options])
        assert done.stdout == "imported 3 keys\n", done.stderr
        return [*found.values()]

    return imported


@pytest.mark.extended(after=1)
@pytest.mark.parametrize(
    ("first", "options"),
    [(OLD, ["--keep-expired"]), (AHEAD, []), (None, [])],
    ids=["kept", "from a clock that is ahead", "without a first line"],
)
def test_all_ttls_count_from_one_moment(ends, first, options):
    """Each commit takes half a second."""
    assert ends(first, options, [0.5] * 3) == pytest.approx([TTL_S + 0.5] * 3, abs=0.01)


def test_commit_that_waits_for_a_failover_ends_with_the_others(ends):
    """The second commit arrives after 20 seconds."""
    assert ends(OLD, ["--keep-expired"], [0, 20]) == pytest.approx([TTL_S] * 3, abs=0.01)


@pytest.mark.parametrize(("first", "later_s"), [(None, [0, 0.5, 1]), (OLD, [0, 0, 0])], ids=["own lines", "an export"])
def test_only_own_lines_of_a_pipe_count_from_their_arrival(ends, first, later_s):
    """Their writer may run for longer than any of their TTLs."""
    found = ends(first, ["--keep-expired"], [0.5] * 3, piped=True)
    assert found == pytest.approx([TTL_S + 0.5 + each for each in later_s], abs=0.01)
