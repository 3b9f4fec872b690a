"""The campaign of restores to random moments, at its smallest."""

import json

import pytest

from bench import runner


@pytest.mark.extended
@pytest.mark.timeout(600)
def test_restores_equal_the_record_of_the_clients(tmp_path):
    """A leader and the archiver are killed. How near the times are is left to the campaign: it hangs on the machine."""
    flags = f"--directory --moments 2 --rounds 1 --commits 40 --dir {tmp_path} --json {tmp_path}/result"
    runner.main(["moments", *flags.split()])
    result = json.loads((tmp_path / "result").read_text())
    assert result["error"] is None
    assert [runner.Verdict(*each).ok for each in result["verdicts"][:2]] == [True, True]
