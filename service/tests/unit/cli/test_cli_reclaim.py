"""What `kvorum reclaim` says while it waits."""

from __future__ import annotations

import sys

import pytest

from kvorum.cli.wal import _announcer


@pytest.mark.parametrize(("is_terminal", "said"), [(True, "kvorum: a:1 waits for a backup\n"), (False, "")])
def test_reclaim_names_a_reader_once_and_only_at_a_terminal(monkeypatch, capsys, is_terminal, said) -> None:
    """Cron mails whatever stands on stderr, also after a success."""
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    announce = _announcer("a:1")

    for obstacle in (None, "a backup", "a backup"):
        announce({"waits_for": obstacle})

    assert capsys.readouterr().err == said
