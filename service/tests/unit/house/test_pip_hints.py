"""kvorum is not on PyPI, so a requirement without a URL or a path would install somebody else's package."""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]
NAME = r"(?<![\w/.$-])kvorum(?:[-_]client)?"
INSTALLER = r"(?:(?:pip3?|pipx|uv|uv tool|poetry|pdm) (?:install|add)|pipx run|uvx)"
BY_NAME = re.compile(
    rf"{NAME}\[[\w,{{}}… -]+\](?! ?@)"
    rf"|{NAME}[=~>]=\d"
    rf"|\b{INSTALLER}(?: [^\s`;&|]+)*? ['\"]?{NAME}(?![\w/.\[-]| ?@)"
)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("Install `kvorum[django,cron]`.", True),
        ("pip install 'kvorum[{name}]'", True),
        ("python -m pip install --upgrade fastapi kvorum", True),
        ("uv add kvorum-client", True),
        ("uvx kvorum demo", True),
        ('dependencies = ["kvorum>=0.7"]', True),
        ("pip install 'kvorum[server] @ git+https://HOST/PATH.git'", False),
        ("pip install 'kvorum @ git+https://HOST/PATH.git'", False),
        ("pip install './kvorum[server]' && kvorum demo", False),
        ("helm install kvorum ./helm/kvorum", False),
    ],
)
def test_requirement_by_name_is_recognised(text, found):
    """With extras, with a version, or after an installer."""
    assert bool(BY_NAME.search(text)) == found


@pytest.mark.slow
@pytest.mark.needs("git")
def test_no_page_or_message_leads_pip_to_an_index():
    """Git picks the few lines that are worth a closer look."""
    search = ["git", "grep", "-InE", "--untracked", r"kvorum[a-z_-]*[=~>[]|(pip|uv|poetry|pdm).*kvorum"]
    search += ["--", ".", f":!*/{Path(__file__).name}"]
    lines = subprocess.run(search, cwd=ROOT, capture_output=True, check=True, encoding="utf-8").stdout.splitlines()

    assert [line for line in lines if BY_NAME.search(line)] == []
