"""Which ``kvorum_tests`` a run follows, wherever the line stands. pytest itself reads the files."""

import runpy
from types import SimpleNamespace

import pytest
from _pytest.config import get_config

from kvorum.testing import pytest_plugin
from kvorum_client.tasks import at_once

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
        ({"pyproject.toml": '[tool.pytest.ini_options]\nkvorum-tests = "isolated"'}, [], True, "has followed it"),
        ({"pytest.ini": "", "tox.ini": "[pytest]\nkvorum_tests: 'isolated' ; why"}, [], True, "has followed it"),
        ({"pytest.ini": "", "pyproject.toml": f"[tool]\npytest.{TOML} # why"}, [], True, "has followed it"),
        ({"pyproject.toml": f"[[tool.mypy.overrides]]\n{TOML}"}, [], True, "has followed it"),
        ({"tox.ini": f"[flake8]\r{INI}\r"}, [], True, "has followed it"),
        ({"tox.ini": f"[flake8]\n{INI}# why"}, [], True, "has followed it"),
        ({"tox.ini": f"[flake8]\n{INI}\n  indented = 1"}, [], True, "has followed it"),
        ({"tox.ini": '[flake8]\n"kvorum_tests" = “isolated”'}, [], True, "has followed it"),
        ({"pytest.ini": "[pytest]\nkvorum_test = isolated"}, [], True, "has followed it"),
        ({"pyproject.toml": '[tool.pytest.ini_options]\nkvorum-test = "isolated"'}, [], True, "has followed it"),
        ({"pytest.ini": f"[pytest]\npython_files = test_*.py\n\n  {INI} # why"}, [], True, "has followed it"),
        ({"setup.cfg": "[tool:pytest]\nmarkers =\n\tslow\n\tKvorum-Test=isolated"}, [], True, "has followed it"),
        (PYPROJECT | {"pytest.ini": "[pytest]\nkvorum_test ="}, [], True, "has followed it"),
        ({"pytest.ini": "[pytest]\nkvorum_test = isolated\nkvorum_tests ="}, [], False, ""),
        ({"pytest.ini": "[pytest]\nkvorum_test = isolated runs\nenv =\n  KVORUM_TESTS=1"}, [], False, ""),
        ({"pytest.ini": "[pytest]\nenv =\n  RUN_KVORUM_TESTS=eager"}, [], False, ""),
        ({"pytest.ini": "[pytest]\nenv =\n  KVORUM_TESTS=eager"}, [], False, ""),
        ({"pytest.ini": f"[pytest]\nenv =\n  KVORUM_TESTS=eager\n  {INI}"}, [], True, "has followed it"),
        ({"pytest.ini": "[pytest]\nrun_kvorum_tests = eager"}, [], False, ""),
        ({"pytest.ini": f"[pytest]\npytest.{INI}"}, [], True, "has followed it"),
        ({"real.ini": "", "pyproject.toml": f"\ufeff{INI}\n[flaw"}, ["-c", "real.ini"], False, "NOT isolated"),
        (PYPROJECT | {"pytest.ini": "[pytest]\nmarkers =\n  kvorum_tests:"}, [], True, "has followed it"),
        ({"pytest.ini": "[pytest]\nmarkers =\n  kvorum_test: needs a cluster"}, [], False, ""),
        ({"pytest.ini": "[pytest]\nmarkers =\n  kvorum_tests: isolated"}, [], False, ""),
        ({"pyproject.toml": '[tool.pytest.ini_options]\nmarkers = [\n"kvorum_tests: eager",\n]'}, [], False, ""),
        ({"pyproject.toml": '[tool.poe.tasks]\nkvorum_tests = "pytest store"'}, [], False, ""),
        ({"pyproject.toml": '[dependency-groups]\nkvorum_tests = ["eager"]'}, [], False, ""),
        ({"pyproject.toml": '[tool.pytest_env]\nKVORUM_TESTS = "eager"'}, [], False, ""),
        ({"tox.ini": f"[testenv]\nsetenv =\n  RUN_KVORUM_TESTS = 1\n  {INI}"}, [], False, ""),
        ({"setup.cfg": f"[aliases]\nrun_{INI}\n{INI} runs"}, [], False, ""),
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
    monkeypatch.setattr(at_once, "isolate", lambda **how: isolations.append(how))  # it cannot be undone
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


def test_plugin_needs_nothing_of_pytest_7(tmp_path, monkeypatch):
    """These stand-ins have only what pytest 6 has: no stash, and no ``path`` of a test."""

    class Config:
        inipath, rootpath = None, tmp_path
        invocation_params = SimpleNamespace(dir=tmp_path)
        known_args_namespace = SimpleNamespace(override_ini=None, inifilename=None)
        getini = {"kvorum_tests": ""}.get

    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/pytest.ini").write_text(f"[pytest]\n{INI}")
    for name in ("StashKey", "Config", "Parser"):
        monkeypatch.delattr(pytest, name)
    plugin = SimpleNamespace(**runpy.run_path(pytest_plugin.__file__))
    config, lines = Config(), []
    item = SimpleNamespace(fspath=f"{tmp_path}/shop/test_it.py")

    plugin.pytest_configure(config)
    plugin.pytest_collection_finish(SimpleNamespace(config=config, items=[item]))
    plugin.pytest_terminal_summary(SimpleNamespace(write_line=lambda line, **_: lines.append(line)), config)

    assert ["NOT isolated" in line for line in lines] == [True]
