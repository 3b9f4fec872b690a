"""An empty URL, as from a variable that is not set, leads a back end to no database."""

import pytest

from kvorum_client.backends.connection import Connection


def test_back_end_with_an_empty_url_does_not_open_that_of_the_environment(monkeypatch, caplog):
    """Not even after another back end was given that one. The log says so at once, as for any malformed URL."""
    monkeypatch.setenv("KVORUM_URL", "kvorum://elsewhere.invalid/app")
    Connection(None, pinned=False)
    connection = Connection("")

    assert "will fail at its first call: no URL, or an empty one" in caplog.text
    with pytest.raises(ValueError, match="an empty one"):
        connection.open()
