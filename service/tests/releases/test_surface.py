"""What the previous release's user docs show is still there, unless the changelog has an upgrade step."""

from __future__ import annotations

import re

import pytest
import yaml

import kvorum
from tests.releases.released import EARLIER, ROOT, TODAY
from tests.releases.signatures import keeps
from tests.releases.write_surface import documented, surface_of, word_of


def undeclared(then: dict[str, str], now: dict[str, str], changelog: str) -> list[str]:
    """The facts that no longer hold, and that the newest release's upgrade steps don't name as code."""
    steps = changelog.split("\n## ")[1].partition("\n### Upgrade steps\n")[2]
    named = set(re.findall(r"[\w/-]+", " ".join(re.findall("`(.+?)`", steps))))
    return [
        f"{name}: {fact!r}, now {now.get(name)!r}"
        for name, fact in then.items()
        if not keeps(fact, now.get(name)) and word_of(name) not in named
    ]


async def test_what_the_user_docs_showed_is_kept(tmp_path) -> None:
    """Python names and signatures, flags, exit codes, JSON output, routes, settings, chart values, metrics, the IDL."""
    then = documented()
    python_names = {name.removeprefix("python ") for name in then if name.startswith("python ")}

    lost = undeclared(then, await surface_of(TODAY, tmp_path, python_names), (ROOT / "CHANGELOG.md").read_text())

    assert not lost, "\n".join(lost)
    kinds = {"python", "command", "flag", "exit", "json", "route", "setting", "chart", "metric", "idl"}
    assert {name.split()[0] for name in then} == kinds


@pytest.mark.parametrize(
    ("section", "is_declared"),
    [
        ("### Upgrade steps\n- Leave out `get --hex`.", True),
        ("### Upgrade steps\n- Leave out `--hex-keys`, and --hex.", False),
        ("### Added\n- `--hex`", False),
        ("## 1\n### Upgrade steps\n- Leave out `--hex`.", False),
    ],
)
def test_removal_needs_an_upgrade_step_that_names_it(section, is_declared) -> None:
    """The step must be of the newest release."""
    lost = undeclared({"flag kvorum get --hex": "switch"}, {}, f"# Changelog\n## 2\n{section}")

    assert (lost == []) is is_declared


@pytest.mark.parametrize(
    ("new", "kept"),
    [
        ("async (key, limit=1, more=0, *, family=None, other=2)", True),
        ("async (key=b'', limit=1, family=None)", True),
        ("(key, limit=1, *, family=None)", False),
        ("async (name, limit=1, *, family=None)", False),
        ("async (key, limit=2, *, family=None)", False),
        ("async (key, limit, *, family=None)", False),
        ("async (key, more=0, limit=1, *, family=None)", False),
        ("async (key, *, limit=1, family=None)", False),
        ("async (key, limit=1)", False),
        ("async (key, limit=1, *, family=None, needed)", False),
        ("value", False),
        (None, False),
    ],
)
def test_signature_may_only_accept_more(new, kept) -> None:
    """A new parameter needs a default and may not move the others."""
    assert keeps("async (key, limit=1, *, family=None)", new) is kept


def test_other_facts_may_only_gain_words() -> None:
    """Such as a label, or another spelling of a flag."""
    assert keeps("counter peer", "counter peer result")
    assert not keeps("counter peer", "gauge peer")
    assert not keeps("", None)


def test_chart_and_changelog_have_the_number_of_the_package() -> None:
    """The chart's appVersion is the default tag of the image. The changelog has a section for every release."""
    chart = yaml.safe_load((ROOT / "helm/kvorum/Chart.yaml").read_text())
    sections = re.findall(r"^## (\S+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)

    assert chart["version"] == chart["appVersion"] == kvorum.__version__
    assert sections == [release.name for release in (TODAY, *reversed(EARLIER))]
