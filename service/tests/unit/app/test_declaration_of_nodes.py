"""Nodes whose files differ, as during a rollout, on one set of accounts."""

from __future__ import annotations

import asyncio

from kvorum.app.administration import declared_access
from kvorum.app.administration.declared_access import DeclaredAccess
from kvorum.config.settings import Access, Settings
from kvorum.security.changes import Known
from tests.support.waiting import eventually


class View:
    """One node's way to accounts that all share."""

    declared = None

    def __init__(self, accounts):
        self.accounts, self.looks = accounts, 0

    def closed(self):
        return True

    def is_current(self):
        return True

    def known(self):
        self.looks += 1
        return Known(dict(self.accounts), closed=True)

    async def change(self, make, _timeout_s):
        for name, account in make(self.known()).accounts.items():
            self.accounts.pop(name) if account is None else self.accounts.update({name: account})


async def test_leader_with_the_former_file_revives_nobody_until_the_difference_lasts(tmp_path, monkeypatch):
    """Then its file counts, and the other node says that its own differs."""
    monkeypatch.setattr(declared_access, "LOOK_S", 0.001)
    accounts, files = {}, [tmp_path / "leader", tmp_path / "follower"]
    views = [View(accounts), View(accounts)]
    for file in files:
        file.write_text("[users.old]")
    leader, follower = (
        DeclaredAccess(Settings(access=Access(file=str(file))), view, lambda leads=view is views[0]: leads)
        for file, view in zip(files, views, strict=True)
    )
    await eventually(lambda: all(view.looks > 2 for view in views))
    (tmp_path / "new").write_text("[users.new]")
    (tmp_path / "new").replace(files[1])
    await eventually(lambda: "new" in accounts)
    looks = views[0].looks
    await eventually(lambda: views[0].looks > looks + 3)
    assert list(accounts) == ["new"]

    monkeypatch.setattr(declared_access, "SETTLE_S", 0.0)
    await eventually(lambda: follower.status()["problems"])
    assert list(accounts) == ["old"]
    assert "differs from what is in force" in follower.status()["problems"][0]
    await asyncio.gather(leader.stop(), follower.stop())
