"""Which ``kvorum_tests`` a run follows, wherever the line stands. pytest itself reads the files."""

from types import SimpleNamespace

import pytest
from _pytest.config import get_config

from kvorum.testing import pytest_plugin
from kvorum_client.tasks import _at_once

INI, TOML = "kvorum_tests = isolated", 'kvorum_tests = "isolated"'
PYPROJECT = {"pyproject.toml": f"[tool.pytest.ini_options]\n{TOML}"}


@pytest.mark.parametrize(
    ("files", "arguments", "is_isolated", "notice"),
    [
        ({"pytest.ini": f"[pytest]\n{INI}"}, [], True, ""),
        ({"tox.ini": f"[pytest]\n{INI}"}, [], True, ""),
        ({"setup.cfg": f"[tool:pytest]\n{INI}"}, [], True, ""),
        (PYPROJECT, [], True, ""),
        (PYPROJECT | {"pytest.ini": ""}, [], True, f"{INI} below [pytest] in"),
        ({"pyproject.toml": f"[pytest]\n{TOML}"}, [], True, f"{TOML} below [tool.pytest.ini_options]"),
        ({"tox.ini": f"[pytest]\n[flake8]\n{INI}"}, [], True, "has followed it"),
        ({"pytest.ini": "[pytest]\nKVORUM-TESTS:\xa0isolated"}, [], True, "has followed it"),
        ({"pytest.ini": f"[pytest]\n# {INI}"}, [], False, ""),
        (PYPROJECT | {"pytest.ini": "[pytest]\nkvorum_tests ="}, [], False, ""),
        (PYPROJECT, ["-o", "kvorum_tests="], False, ""),
        (PYPROJECT | {"real.ini": "[pytest]"}, ["-c", "real.ini"], False, "NOT isolated"),
        (PYPROJECT | {"real/pytest.ini": ""}, ["real"], False, "NOT isolated"),
    ],
)
def test_setting_is_followed_or_told_of(files, arguments, is_isolated, notice, tmp_path, monkeypatch):
    """A run with a file of its own may want the real databases, so it is only told."""
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text, encoding="utf-8")
    isolations, lines = [], []
    monkeypatch.setattr(_at_once, "isolate", lambda **how: isolations.append(how))  # it cannot be undone
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)
    monkeypatch.chdir(tmp_path)
    config = get_config()
    config.pluginmanager.register(pytest_plugin)
    try:
        config.parse(["--capture=no", "--assert=plain", *arguments])
        reporter = SimpleNamespace(write_line=lambda line, **_: lines.append(line))
        pytest_plugin.pytest_terminal_summary(reporter, config)
    finally:
        config._ensure_unconfigure()
    assert isolations == [{"eager": False}] * is_isolated
    assert [notice in line for line in lines] == [True] * bool(notice)
