"""What any release offered is still there. Additions pass; `write_surface.py` pins them for a release."""

from __future__ import annotations

import re

import pytest
import yaml

import kvorum
from tests.releases.released import FIRST, ROOT, TODAY
from tests.releases.signatures import keeps
from tests.releases.write_surface import RELEASES, pinned, surface_of

TAKEN = {
    "chart http.admin",
    "setting http.admin",
    "exit kvorum get k, again",
    "exit kvorum get k -e {absent} --timeout 0.1",
    "exit kvorum member list -e {absent}",
    "exit kvorum status -e {absent}",
    "python kvorum_client.KvorumClient.run",
}
"""Facts of 0.1.0 that contradict those of 0.2.0, which count. docs/operations/upgrade-notes.md lists them for users."""

CHANGED = {
    "python kvorum_client.database.AsyncDatabase.clear",
    "python kvorum_client.database.AsyncTransaction.__init__",
    "python kvorum_client.database.AsyncTransaction.check_numbers",
    "python kvorum_client.database.AsyncTransaction.clear",
    "python kvorum_client.database.Database.clear",
    "python kvorum_client.database.Transaction.clear",
    "setting deployment.listen",
    "setting tls.peers",
}
"""What this release has changed on purpose. The changelog has an upgrade step for each one that the manual shows."""


async def test_surface_of_every_release_is_kept(tmp_path) -> None:
    """Python names and signatures, flags, exit codes, JSON output, routes, settings, chart values, metrics, the IDL."""
    facts = [(release.name, name, fact) for release in RELEASES for name, fact in pinned(release).items()]

    today = await surface_of(TODAY, tmp_path, {name for _, name, _ in facts})
    # The templates supply this default, to tell an omitted count from a given one. test_chart_upgrades.py renders it.
    today["chart replicaCount"] += " default=3"

    broken = [(release, name, fact) for release, name, fact in facts if not keeps(fact, today.get(name))]
    taken = {(FIRST.name, name) for name in TAKEN}
    taken |= {(of, name) for of, name, _ in broken if name in CHANGED and of != TODAY.name}
    lost = [
        f"{name}: {fact!r} in {of}, now {today.get(name)!r}" for of, name, fact in broken if (of, name) not in taken
    ]
    assert not lost, "\n".join(lost)
    assert {name for _, name, _ in broken} == TAKEN | CHANGED
    kinds = {"python", "command", "flag", "exit", "json", "route", "setting", "chart", "metric", "idl"}
    assert {name.split()[0] for _, name, _ in facts} == kinds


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
    assert sections == [release.name for release in reversed(RELEASES)]
