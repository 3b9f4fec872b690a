"""`make teeth` fails for a bug that survives, and not for a layer whose time has run out."""

import pytest

from kvorum_sim.seeded_bugs import campaign, layers
from kvorum_sim.seeded_bugs.bugs import BUGS
from kvorum_sim.seeded_bugs.mutation import Bug

HARMLESS = Bug("changes nothing", 0, "No test can notice it.", ())


@pytest.mark.extended
@pytest.mark.parametrize(("name", "status"), [("vote not persisted", 0), (HARMLESS.name, 1)])
def test_only_a_survivor_fails_the_campaign(monkeypatch, capsys, name, status):
    """The transcripts get next to no time."""
    monkeypatch.setattr(campaign, "BUGS", [bug for bug in (*BUGS, HARMLESS) if bug.name == name])
    monkeypatch.setattr(campaign, "plan", lambda *_: [("transcripts", layers.transcripts())])
    monkeypatch.setitem(campaign.LAYER_S, "transcripts", 1e-9)

    assert campaign.main(["--no-raftos", "--jobs", "1"]) == status
    assert ("SURVIVED {'transcripts'" in capsys.readouterr().out) == bool(status)
