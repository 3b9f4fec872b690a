"""The console of a default installation, reached as the chart's notes say."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
import subprocess
import sys
import urllib.request
from typing import TYPE_CHECKING, Any

import pytest

import kvorum
from cluster.commands import not_yet, run, wait_until
from cluster.release import NAME, ROOT

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from cluster.release import Release

pytestmark = pytest.mark.cluster

FROM_ANOTHER_POD = """
import sys, urllib.request
print(urllib.request.urlopen(urllib.request.Request(sys.argv[1], b"{}", {"X-Kvorum-Console": input()})).read().decode())
"""


@contextlib.contextmanager
def serving(command: list[str], output: Path) -> Iterator[int]:
    """Run a command that prints an address of this machine; gives its port."""
    with output.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:

        def port() -> int:
            found = re.search(r"127\.0\.0\.1:(\d+)\D", output.read_text())
            return int(found[1]) if found else not_yet(output.read_text())

        try:
            yield wait_until(port, f"{shlex.join(command)} listens", 60)
        finally:
            process.terminate()


def fetch(request: str | urllib.request.Request) -> bytes:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return bytes(response.read())


def ask(console: str, question: str, token: str = "", **arguments: object) -> Any:
    """What the page would."""
    body, headers = json.dumps(arguments).encode(), {"X-Kvorum-Console": f"token={token}"}
    return json.loads(fetch(urllib.request.Request(f"{console}api/{question}", body, headers)))


def serves_its_files(console: str) -> None:
    """Among them runbooks.txt, which is a link out of the package in the source tree."""
    files = {file.name: file.read_bytes() for file in (ROOT / "service/kvorum/console/assets").iterdir()}
    assert b"KvorumMembersDown" in files["runbooks.txt"]
    assert [name for name, content in files.items() if fetch(console + name) != content] == []
    assert fetch(console) == files["index.html"]


def is_well(console: str) -> Any:
    view = ask(console, "cluster")
    problems = {each["runbook"] for each in view["problems"]} - {"KvorumVolumeLow"}  # the volumes are the host's disk
    if problems or [member["health"] for member in view["members"]] != ["healthy"] * 3:
        not_yet(f"{view['problems']}, {view['members']}")
    return view


def edits(console: str, token: str, text: str) -> None:
    """Find the only key, and give it another value."""
    (row,) = ask(console, "search", token, text="greeting")["rows"]
    key = row["path"][-1]["key"]
    tag = ask(console, "key", token, key=key)["value"]["tag"]
    assert ask(console, "save", token, key=key, tag=tag, form="json", text=json.dumps(text)) == {}


def counts_the_traffic_of_another_pod(release: Release, console: str, token: str, pod: str) -> None:
    """Reads in the leader's pod are neither passed on nor committed, so only that pod can have told of them."""
    if release.leader() != pod:
        release.kubectl("exec", pod, "-c", "kvorum", "--", "kvorum", "leader", "move", pod.rpartition("-")[2])

    def requests() -> float:
        view = ask(console, "cluster", token)
        return float(sum(sample[1] for sample in view["traffic"] if sample) * view["step_s"])

    before = requests()
    reads = "from kvorum import connect\nwith connect('kvorum://localhost/shop?token_file=/tmp/token') as db:\n"
    reads += "    for _ in range(500): db.get('greeting')"
    command = 'umask 077; cat > /tmp/token; python -c "$0"'
    release.kubectl("exec", "--stdin", pod, "-c", "kvorum", "--", "sh", "-c", command, reads, given=token)
    wait_until(lambda: (new := requests() - before) > 450 or not_yet(f"{new} requests"), "the reads are shown", 30)


def names_a_lost_pod(release: Release, console: str, ordinal: int) -> None:
    """It stays away, because the nodes take no new pod meanwhile."""
    nodes = [
        node["metadata"]["name"]
        for node in release.kubectl.get("nodes")["items"]
        if not node["spec"].get("unschedulable")
    ]

    def named() -> None:
        problems = ask(console, "cluster")["problems"]
        if not any(each["runbook"] == "KvorumMembersDown" and f"node {ordinal} " in each["text"] for each in problems):
            not_yet(str(problems))

    try:
        release.kubectl("cordon", *nodes)
        release.delete_pod(f"{NAME}-{ordinal}")
        wait_until(named, "the console names the lost pod", 90)
    finally:
        release.kubectl("uncordon", *nodes)
    release.ready(3)
    wait_until(lambda: is_well(console), "the console shows it healthy again", 90)


def test_console_runs_from_the_image_through_a_port_forward(release: Release, tmp_path: Path) -> None:
    """The notes' commands give a page and a login; data needs both the token and the port-forward."""
    release.install({"closed": True})
    kubectl, ca, token_file = release.kubectl, tmp_path / "ca.crt", tmp_path / "token"
    notes = run(["helm", "--namespace", release.namespace, "get", "notes", NAME]).partition("The console is at ")[2]
    (*forward, port), add, grant = map(shlex.split, re.findall(r"^  (kubectl .*)", notes, re.MULTILINE)[:3])
    token = run(add).strip()
    run(grant)
    token_file.touch(0o600)
    token_file.write_text(token)
    ca.write_text(
        kubectl("get", "secret", f"{NAME}-tls", "-o", 'go-template={{ index .data "ca.crt" | base64decode }}')
    )

    with (
        serving([*forward, f":{port}"], tmp_path / "http.out") as http_port,
        serving([*forward, ":9090"], tmp_path / "client.out") as client_port,
    ):
        console = notes.split()[0].replace(f":{port}/", f":{http_port}/")
        url = f"kvorums://localhost:{client_port}/shop?ca_file={ca}&token_file={token_file}"
        serves_its_files(console)
        view = wait_until(lambda: is_well(console), "the console shows three healthy members", 60)
        assert [member["release"] for member in view["members"]] == [kvorum.__version__] * 3
        assert (view["closed"], view["login"]) == (True, True)

        with kvorum.connect(url) as db:
            db.set("greeting", "hello")
            assert [ask(console, "keys", wrong)["error"]["code"] for wrong in ("", "x" * 40)] == ["login"] * 2
            assert ask(console, "session", token) == {"user": "me"}
            assert [row["path"][0]["name"] for row in ask(console, "keys", token)["rows"]] == ["shop"]
            edits(console, token, "from a node")
            assert db.get("greeting") == "from a node"

            with serving([sys.executable, "-m", "kvorum", "console", url, "--port=0"], tmp_path / "own.out") as own:
                edits(f"http://localhost:{own}/", "", "from this machine")
                assert len(ask(f"http://localhost:{own}/", "cluster")["members"]) == 3
            assert db.get("greeting") == "from this machine"

        ordinal = (json.loads(fetch(f"http://localhost:{http_port}/status"))["node_id"] + 1) % 3
        other, target = (
            f"{NAME}-{ordinal}",
            f"http://{NAME}-{(ordinal + 1) % 3}.{NAME}-headless:{port}/console/api/keys",
        )
        said = kubectl("exec", "-i", other, "--", "python", "-c", FROM_ANOTHER_POD, target, given=f"token={token}")
        assert "local_only" in json.loads(said)["error"]["text"]

        counts_the_traffic_of_another_pod(release, console, token, other)
        names_a_lost_pod(release, console, ordinal)
