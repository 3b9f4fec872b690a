"""A refusal names the quotes if they are its cause, and only then."""

import pytest

from kvorum.config.access_file import read_access_file
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import StartupError


def load(tmp_path, line, **environment):
    path = tmp_path / "kvorum.toml"
    path.write_text(line)
    return load_settings(config_file=path, environment=environment, flags=Flags())


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ('scan.interval_seconds = "2592000"', "the number"),
        ('scan.interval_seconds = "2.592e+06"', "the number"),
        ("consensus.max_batch_size = ' 1_000'", "the number"),
        ('http.port = "8090"', "the number"),
        ('quota.volume_share = "0.5"', "the number"),
        ('tls.required = "True"', "true or false"),
        ('deployment.replica_endpoints = "a:9090,b:9090"', "a list"),
        ("""deployment.replica_endpoints = '["a:9090"]'""", "a list"),
        ("""deployment.listen = '["localhost"]'""", "a list"),
    ],
)
def test_refusal_names_the_quotes(tmp_path, line, advice):
    """For every type of setting."""
    with pytest.raises(StartupError, match=f"The quotes make this value a text: write {advice}"):
        load(tmp_path, line)


@pytest.mark.parametrize(
    ("line", "environment"),
    [
        ('scan.interval_seconds = "soon"', {}),
        ('scan.interval_seconds = "9999d"', {}),
        ('consensus.algorithm = "1"', {}),
        ("http.port = 1.5", {}),
        ("", {"KVORUM_HTTP__PORT": "1.5"}),
    ],
)
def test_other_mistakes_are_not_blamed_on_quotes(tmp_path, line, environment):
    """A variable has none."""
    with pytest.raises(StartupError) as caught:
        load(tmp_path, line, **environment)
    assert "The quotes" not in str(caught.value)


@pytest.mark.parametrize("text", ['closed = "true"\n[users]', 'users.shop.token_files = "secret"'])
def test_access_file_names_the_quotes(tmp_path, text):
    """It shows no value, which could be a token."""
    path = tmp_path / "access.toml"
    path.write_text(text)
    with pytest.raises(ValueError, match="The quotes") as caught:
        read_access_file(path)
    assert "secret" not in str(caught.value)
