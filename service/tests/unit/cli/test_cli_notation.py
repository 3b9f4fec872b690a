"""Keys and values of programs on the command line: whatever is shown can be given back."""

from __future__ import annotations

import json
import re
import shlex

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from kvorum.cli.notation import read_json, read_key, show_json, show_key
from kvorum_client.subspace import Subspace
from kvorum_client.tuples import SingleFloat, Versionstamp

elements = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text()
    | st.binary()
    | st.uuids()
    | st.builds(Versionstamp, st.binary(min_size=10, max_size=10), st.integers(0, 65535))
    | st.builds(SingleFloat, st.floats(width=32, allow_nan=False, allow_infinity=False)),
    lambda inner: st.lists(inner, max_size=3).map(tuple),
    max_leaves=5,
)
values = st.recursive(
    st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(st.text() | st.lists(elements, max_size=3).map(tuple))
def test_every_key_that_is_shown_can_be_given_back(key):
    """On one line, and in the same bytes."""
    shown = show_key(key)
    assert Subspace().pack(read_key(shown)) == Subspace().pack(key)
    assert "\n" not in shown


@pytest.mark.slow
@settings(suppress_health_check=[HealthCheck.too_slow])
@given(values | st.sampled_from(["5", "true", "null", "NaN", "[", '"', "{x}", "a b", "-", "1.10"]))
def test_every_value_that_is_shown_can_be_given_back(value):
    """Numbers stay numbers, and strings that look like them stay strings."""
    shown = show_json(value)
    assert json.dumps(read_json(shown)) == json.dumps(value)
    assert "\n" not in shown
    assert shown != "-"


@pytest.mark.parametrize("text", ["1234e56", "1.10", "1e400", "-0", "1E5", " 5", "true ", "0.12345678901234567890"])
def test_number_that_would_not_come_back_as_typed_is_refused(text):
    """The refusal has the spelling of the string."""
    with pytest.raises(ValueError, match="would come back as") as refused:
        read_json(text)
    assert read_json(str(refused.value).split("'")[-2]) == text


@pytest.mark.parametrize("text", ["(", "(user, 42)", "(1,) or 2", "(" * 10_000, "(open('x'),)", "(UUID('x'),)"])
def test_what_begins_like_a_tuple_and_is_none_is_refused(text):
    """It is no string by mistake, and nothing in it is run."""
    with pytest.raises(ValueError, match="no tuple as Python writes it"):
        read_key(text)


@pytest.mark.parametrize("text", ['{"name": Ana}', "[1,", '"open', "[" * 100_000])
def test_what_begins_like_json_and_is_none_is_refused(text):
    """A forgotten quote does not become a string."""
    with pytest.raises(ValueError, match="begins like JSON"):
        read_json(text)


@pytest.mark.parametrize("text", ["[INFO] it's up", "{name}", '"a" b', "0." + "123456789" * 6])
def test_refusal_spells_the_whole_string_for_a_shell(text):
    """What it offers can be pasted."""
    with pytest.raises(ValueError, match="for the string") as refused:
        read_json(text)
    offered = str(refused.value).removesuffix(" for the string")
    assert read_json(*shlex.split(re.split(", or (?:write )?", offered)[-1])) == text
