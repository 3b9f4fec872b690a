"""Sizes and times mean the same wherever people type them."""

import pytest
import typer

import kvorum
from kvorum.cli.commands import app
from kvorum.cli.job_options import read_expiry
from kvorum.config.load import Flags, load_settings
from kvorum.core.errors import StartupError
from kvorum_client.backends._base.settings import seconds, warn_once
from kvorum_client.backends._flask_settings import limits_of
from kvorum_client.backends._messages.settings import bytes_per_minute_of
from kvorum_client.backends.cache import Cache
from kvorum_client.tasks.worker import Settings as WorkerSettings

SIZES = {"64Mi": 64 << 20, "30MB": 30_000_000, "1.5 GiB": 3 << 29, "4.1M": 4_100_000, "100mb": 10**8, "1e9": 10**9}
TIMES = {"90s": 90, "1h30m": 5400, "2000ms": 2, "1 week": 604_800, "1.1h": 3960}


@pytest.fixture
def load(tmp_path):
    def load(content="", **environment):
        (tmp_path / "kvorum.toml").write_text(content)
        return load_settings(config_file=tmp_path / "kvorum.toml", environment=environment, flags=Flags())

    return load


@pytest.fixture(scope="module")
def parse():
    commands = typer.main.get_command(app)
    root = typer.Context(commands, **commands.context_settings)
    return lambda name, *words: commands.resolve_command(root, [name])[1].make_context(name, [*words], root).params


@pytest.mark.parametrize(("text", "size"), SIZES.items())
def test_size_is_the_same_everywhere(load, text, size):
    """In the file, the environment, a cache and the channel layer."""
    assert load(f'[cache]\nmax_bytes = "{text}"')[0].cache.max_bytes == size
    assert load(KVORUM_QUOTA__SOFT_LIMIT_BYTES=text)[0].quota.soft_limit_bytes == size
    assert Cache(max_bytes=text)._limits[1] == limits_of(0, text)[1] == bytes_per_minute_of(text) == size


@pytest.mark.parametrize("text", ["64m", "1,5G", "-1Mi", "Mi", "0.5", "1 Gbit", "5s", "1e999", "64i"])
def test_doubtful_size_is_refused(load, text):
    """The message names the setting."""
    with pytest.raises(StartupError, match=r'max_bytes.*as in "64Mi"'):
        load(KVORUM_CACHE__MAX_BYTES=text)
    with pytest.raises(ValueError, match="max_bytes must be"):
        Cache(max_bytes=text)


@pytest.mark.parametrize(("text", "time_s"), TIMES.items())
def test_time_is_the_same_everywhere(load, parse, text, time_s):
    """In a node, a back end, a worker and the options of commands."""
    assert load(KVORUM_MVCC__RETENTION_SECONDS=text)[0].mvcc.retention_seconds == time_s
    assert seconds("expiry", text) == WorkerSettings(grace=text).grace == read_expiry(text) == time_s
    assert time_s in parse("set", "key", "value", "--ttl", text).values()


@pytest.mark.parametrize(("text", "why"), [("50ms", "too short"), ("1h", "too long"), ("1M", "no time")])
def test_option_keeps_its_bounds(parse, text, why):
    """They count in seconds, whatever the unit."""
    with pytest.raises(typer.BadParameter, match=why):
        parse("check", "--timeout", text)


def test_value_is_converted_to_the_unit_of_its_key(load):
    """No time is rounded."""
    assert load(KVORUM_LIMITS__REQUEST_TIMEOUT_MS="1.1s")[0].limits.request_timeout_ms == 1100
    with pytest.raises(StartupError, match="whole number"):
        load(KVORUM_MVCC__RETENTION_SECONDS="1500ms")
    with pytest.raises(StartupError, match="needs quotes"):
        load("[cache]\nmax_bytes = 64Mi")


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        ("[cache]\nmax_bytes = 256", 'only 256 bytes; did you mean "256Mi"?'),
        ("[quota]\nsoft_limit_bytes = 2048", "only 2048 bytes"),
        ("[limits]\nrequest_timeout_ms = 30", 'did you mean "30s"?'),
    ],
)
def test_likely_mistake_gets_one_warning(load, content, warning):
    """The node starts all the same."""
    (said,) = load(content)[1]
    assert warning in said


@pytest.mark.parametrize("line", ["", "max_bytes = 0", "max_bytes = 65536", 'max_bytes = "2Ki"'])
def test_deliberate_size_gets_no_warning(load, line):
    """Nor does an empty section."""
    assert load(f"[cache]\n{line}")[1] == []


def test_tiny_budget_of_a_cache_is_logged(caplog):
    """The budget keeps its value."""
    warn_once.cache_clear()
    assert Cache(max_bytes=256)._limits[1] == 256
    assert "did you mean '256Mi'" in caplog.text


def test_file_database_names_the_variables_that_it_ignores(tmp_path, monkeypatch, capsys):
    """They may be meant for a server."""
    monkeypatch.setattr("structlog.is_configured", lambda: False)  # another test may have redirected the log
    monkeypatch.setenv("KVORUM_CACHE__MAX_BYTES", "65536")
    monkeypatch.setenv("KVORUM_QUOTA__SOFT_LIMIT_BYTES", "much")
    with kvorum.connect(f"file:{tmp_path}/data") as db:
        assert Cache(db, in_memory=True).set("large", bytes(100_000))
    assert "ignore KVORUM_CACHE__MAX_BYTES, KVORUM_QUOTA__SOFT_LIMIT_BYTES" in capsys.readouterr().err
