"""A program reads results that a replica with an earlier release has put into a cache."""

import dataclasses
import json
import pickle
import pkgutil

import pytest

from tests.releases.pickled_values import shown
from tests.releases.released import EARLIER, EIGHTH, FIXTURES, TODAY, output


def results_of(release):
    return pickle.loads(bytes.fromhex(output(release.script("pickled_results.py"))))


def attributes(result):
    return {name: getattr(result, name) for name in dir(result) if not name.startswith("_")}


@pytest.fixture(scope="module")
def present():
    return results_of(TODAY)


@pytest.mark.parametrize(
    "release",
    [pytest.param(each, marks=() if each in (EIGHTH, EARLIER[-1]) else pytest.mark.extended) for each in EARLIER],
    ids=str,
)
def test_results_of_an_earlier_release_are_whole(release, present):
    """What a pickle lacks has its default."""
    old = results_of(release)

    for name, result in old.items():
        assert attributes(result).keys() == attributes(present[name]).keys(), name
    assert dataclasses.asdict(old["status"]) == dataclasses.asdict(present["status"])
    assert old["health"] == present["health"]
    if release.has_tasks:
        assert old["job"].to_dict()["arguments"] == [[1, 2], {}]
    if release.has_starts:
        assert dict(old["mirror"]) == {"a": 1, "c": 3}


@pytest.mark.parametrize("release", [each for each in EARLIER if each.has_verdicts], ids=str)
def test_recorded_pickle_of_each_public_value_class_is_whole(release):
    """A durable cache can hold such a pickle for ever."""
    recorded = json.loads((FIXTURES / release.name / "pickles.json").read_text())

    assert {"kvorum.Change", "kvorum.JobInfo", "kvorum.ConflictError"} < recorded.keys()
    for name, then in recorded.items():
        value = pickle.loads(bytes.fromhex(then["pickle"]))
        assert type(value) is pkgutil.resolve_name(name)
        assert shown(value).items() >= then["shows"].items(), name
