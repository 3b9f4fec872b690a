"""The chart reads a time as a node does."""

import json

import pytest

from cluster.rendering import needs_helm, one_worker, refusal, render, template
from kvorum_idl.quantities import parse_duration

pytestmark = [needs_helm, one_worker]

TIMES = ("1w", "090m", "1.5d", "1h30m", "1H30M", "2 Weeks", "1 day, 2 hrs and 5 mins", "2500ms", "3000 milliseconds")
NO_TIMES = ("5", "1M", "1 month", "1y", "1,5h", "1h30", "-1h")


def test_chart_and_node_read_the_same_seconds():
    """Both refuse the same texts."""
    calls = {text: f'is {{{{ include "kvorum.seconds" `{text}` }}}}' for text in TIMES + NO_TIMES}
    (read,) = render(file=json.dumps({"extraObjects": [calls]}), flags=("--show-only", "templates/extra.yaml"))

    assert read == {text: f"is {int(parse_duration(text))}" for text in TIMES} | dict.fromkeys(NO_TIMES, "is")
    assert {*map(parse_duration, NO_TIMES)} == {None}


def test_age_of_a_backup_may_be_a_week():
    """The rule for Prometheus has seconds."""
    assert "expr: 604800 *" in template("backup.schedule=@daily,backup.maxAge=1w,metrics.prometheusRule.enabled=true")


@pytest.mark.parametrize("value", ["maxAge=1y", "keepFor=1M", "archive.every=0s", "archive.backupEvery=1h30"])
def test_bad_time_is_refused_with_its_name(value):
    """Also while no backups are taken."""
    assert f"backup.{value.partition('=')[0]}: " in refusal(f"backup.{value}")
