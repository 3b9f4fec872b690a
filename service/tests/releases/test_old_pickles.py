"""A durable cache can hold a pickle of kvorum's values for ever."""

import json
import pickle
import pkgutil
import re

import pytest

from tests.releases.pickled_values import shown
from tests.releases.released import EARLIER, FIXTURES, PREVIOUS

LATER_FIELDS = r"(, \w+=\w+)*"
"""What the text of a nested value may have gained."""


def recorded(release):
    return json.loads((FIXTURES / release.name / "pickles.json").read_text())


@pytest.mark.parametrize("release", EARLIER, ids=str)
def test_recorded_pickle_of_each_public_value_class_is_whole(release):
    """It shows what it showed, and has the attributes that its class has gained since."""
    pickles, latest = recorded(release), recorded(PREVIOUS)

    assert {"kvorum_client.NodeStatus", "kvorum_client.ConflictError"} < pickles.keys()
    for name, then in pickles.items():
        value = pickle.loads(bytes.fromhex(then["pickle"]))
        assert type(value) is pkgutil.resolve_name(name)
        now = shown(value)
        assert now.keys() >= latest[name]["shows"].keys(), name
        for attribute, text in then["shows"].items():
            assert re.fullmatch(re.escape(text).replace(r"\)", rf"{LATER_FIELDS}\)"), now[attribute]), (name, attribute)
