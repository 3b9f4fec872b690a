"""The JSON and the times of ``kvorum tasks enqueue``."""

from __future__ import annotations

import pytest

from kvorum.cli.job_options import ARGS, read_time


@pytest.mark.parametrize("text", ["[Ana]", "['Ana']", "'[1]'", "[1,", "", "[“a”]", "[NaN]", "[1e999]", '"ab"', "{}"])
def test_anything_but_an_array_is_refused_with_an_example(text, capsys):
    """Most of these are what is left after a mistake in quoting."""
    with pytest.raises(SystemExit, match="2"):
        ARGS.read(text)
    assert ARGS.usage in " ".join(capsys.readouterr().err.split())


def test_time_is_seconds_or_has_a_zone():
    """The zone of the command's machine is never assumed."""
    assert read_time("--at", "1970-01-01T01:01+01:00").timestamp() == read_time("--at", "60") == 60
    for text in ("2030-01-31T09:00", "tomorrow", "nan"):
        with pytest.raises(SystemExit, match="2"):
            read_time("--at", text)
