"""The console's values, as a node reads them, and what the notes say of them. Needs the `helm` command."""

from __future__ import annotations

import re

import pytest

from cluster.rendering import needs_helm, notes, objects, refusal
from kvorum.config.load import Flags, load_settings

pytestmark = needs_helm

POD = {"POD_NAME": "kvorum-0", "POD_NAMESPACE": "data", "POD_IP": "10.0.0.7"}
GUARDED = "networkPolicy.clientFrom[0].podSelector.matchLabels.app=web"
REMOTE = "console.localOnly=false"
ALL = f"console.keys=anyone,{REMOTE},console.hosts={{a.example,b.example}}"


def configuration(values, folder):
    pod = objects(values)["StatefulSet", "kvorum"]["spec"]["template"]
    file = folder / "kvorum.toml"
    file.write_text(pod["metadata"]["annotations"]["kvorum.io/config"])
    return file


def sentences(values):
    return " ".join(notes(values).split())


@pytest.mark.parametrize(
    ("values", "read"),
    [
        (GUARDED, ("users", True, ())),
        ("networkPolicy.enabled=false,console.keys=anyone", ("anyone", True, ())),
        (f"{GUARDED},console.localOnly=null", ("users", True, ())),
        (ALL, ("anyone", False, ("a.example", "b.example"))),
        ("config.console.local_only=false,config.console.keys=nobody", ("nobody", False, ())),
    ],
)
def test_node_gives_data_only_to_a_port_forward_until_a_value_says_otherwise(values, read, tmp_path):
    """Whichever policy guards the client port: the chart's, or one that it can't see."""
    settings, warnings = load_settings(config_file=configuration(values, tmp_path), environment=POD, flags=Flags())

    assert (settings.console.keys, settings.console.local_only, settings.console.hosts) == read
    assert warnings == []


@pytest.mark.parametrize("value", ["keys=all", "localOnly=no", "hosts={https://a.example}", "hosts=a.example"])
def test_bad_console_value_is_refused_by_name(value):
    """By the schema, before a pod is replaced."""
    assert re.search(f"(?s)schema.*console.{value.partition('=')[0]}", refusal(f"console.{value}"))


@pytest.mark.parametrize(
    ("values", "said"),
    [
        (f"{GUARDED},console.keys=anyone,closed=false", None),
        (REMOTE, None),
        (f"{REMOTE},{GUARDED},{GUARDED.replace('clientFrom', 'httpFrom')}", None),
        (f"{REMOTE},{GUARDED},console.keys=nobody", None),
        (f"{REMOTE},{GUARDED}", "a user's token. That includes callers that networkPolicy.clientFrom does not list"),
        (f"config.console.local_only=false,{GUARDED}", "networkPolicy.clientFrom does not list"),
        (f"{REMOTE},networkPolicy.enabled=false", "A policy of your own must guard port 8090"),
        (ALL, "(networkPolicy.httpFrom) may read and change data without a login"),
    ],
)
def test_notes_warn_where_the_console_opens_data(values, said):
    """And only there."""
    warning = sentences(values).partition("WARNING: console.")[2]

    assert said in warning if said else not warning


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ("firstOrdinal=1", "exec kvorum-1 -c kvorum -- kvorum user add me"),
        ("tls.required=true", "https://localhost:8090/console/"),
        ("closed=false", "Set console.keys=anyone"),
        ("closed=false,console.keys=anyone", "all keys without a login"),
        ("http.admin=false", "It shows no keys"),
    ],
)
def test_notes_say_how_to_see_keys(values, said):
    """For a closed cluster, an open one, and one that shows none."""
    assert said in sentences(values)
