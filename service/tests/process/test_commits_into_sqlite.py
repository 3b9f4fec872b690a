"""A SQLite copy of a ledger, through kills of its process, a failover and a restore."""

from __future__ import annotations

import asyncio
import contextlib
import random
import shutil
import sqlite3
import subprocess
import threading

import kvorum
from tests.support.harness import restore, save
from tests.support.programs import PYTHON
from tests.support.waiting import eventually

ACCOUNTS = 40
FEED = """
import os, signal, sqlite3, sys, kvorum
from kvorum_client.database.watches import commit_reader

commit_reader.PAGE_PAIRS = 7
url, file, steps = sys.argv[1:]
sql = sqlite3.connect(file, timeout=60)
sql.execute("PRAGMA synchronous = OFF")
saved, = sql.execute("SELECT position FROM feed").fetchone()
for step, commit in enumerate(kvorum.connect(url).commits("account", after=saved), 1):
    with sql:
        if commit.starts_over:
            sql.execute("DELETE FROM account")
        for change in commit.changes:
            sql.execute("DELETE FROM account WHERE id = ?", [change.key[1]])
            if change.value is not None:
                sql.execute("INSERT INTO account VALUES (?, ?)", [change.key[1], change.value])
        sql.execute("UPDATE feed SET position = ?, starts = starts + ?", [commit.position, commit.starts_over])
        if not commit.loading:
            sql.execute("INSERT INTO total SELECT total(balance) FROM account")
        if step == int(steps):
            os.kill(os.getpid(), signal.SIGKILL)
"""
SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE account (id PRIMARY KEY, balance);
CREATE TABLE total (total);
CREATE TABLE feed (position, starts);
INSERT INTO feed VALUES (NULL, 0);
"""


async def transfer(db, chance):
    """Move a whole balance, and so delete an account."""

    async def move(tr):
        source, target = (("account", number) for number in chance.sample(range(ACCOUNTS), 2))
        tr.set(target, await tr.get(target, 0) + await tr.get(source, 0))
        tr.delete(source)

    await db.run(move)


@contextlib.contextmanager
def feeding(url, file, steps=0):
    with subprocess.Popen([*PYTHON, FEED, url, file, str(steps)]) as process:
        try:
            yield process
        finally:
            process.kill()


async def test_copy_of_a_ledger_balances_after_each_commit_and_ends_exact(make_cluster, tmp_path):
    """The first kills come within the load. Only the restore makes the feed start over."""
    cluster, file, chance = make_cluster(), tmp_path / "copy.db", random.Random(1)
    leader, url = await cluster.serve(), f"{cluster.url}?timeout=60"

    async def transfers_arrive(starts):
        for _ in range(10):
            await transfer(db, chance)
        ledger = {key[1]: value async for key, value in db.items("account")}
        await eventually(lambda: dict(sql.execute("SELECT * FROM account")) == ledger)
        assert sql.execute("SELECT starts FROM feed").fetchall() == [(starts,)]

    with contextlib.closing(sqlite3.connect(file, timeout=60)) as sql:
        sql.executescript(SCHEMA)
        async with kvorum.connect_async(url) as db:
            await db.set_many({("account", number): 2**number for number in range(ACCOUNTS)})
            await save(tmp_path / "saved", "-e", leader.endpoint)
            for steps in (3, 4, 9):
                with feeding(url, file, steps) as process:
                    while process.poll() is None:
                        await transfer(db, chance)
                        await asyncio.sleep(0.1)
                    assert process.returncode == -9
            with feeding(url, file):
                await transfers_arrive(starts=1)
                (await cluster.leader()).kill()
                await transfers_arrive(starts=1)
                cluster.kill()
                for number in range(3):
                    shutil.rmtree(cluster.data_directory(number))
                await restore(tmp_path / "saved", cluster)
                await transfers_arrive(starts=2)
        totals = [total for (total,) in sql.execute("SELECT * FROM total")]
    assert len(totals) > 20
    assert set(totals) == {2**ACCOUNTS - 1}


def test_position_of_another_database_starts_over_and_another_thread_ends_the_loop(tmp_path):
    """Both databases have the same versions. The last commit is larger than a reply may otherwise be."""
    with kvorum.connect(f"file:{tmp_path}/one") as one, kvorum.connect(f"file:{tmp_path}/other") as other:
        one.set("key", "one")
        for _ in range(5):
            other.set("key", "other")
        feed = other.commits(after=next(one.commits()).position)
        first = next(feed)
        assert (first.starts_over, first.changes) == (True, [kvorum.Change("key", "other")])
        other.set_many(dict.fromkeys(range(100), "x" * 90_000))
        assert len(next(commit for commit in feed if commit.changes).changes) == 100
        threading.Timer(0.1, feed.close).start()
        assert not any(commit.changes for commit in feed)
