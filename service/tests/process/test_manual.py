"""The examples of the manual work as they stand, and print what their pages show. Only ports and URLs differ."""

import base64
import re
import shlex
import subprocess
import sys
import tomllib
from itertools import count
from pathlib import Path

import pytest

import kvorum
from kvorum.testing import find_free_ports
from tests.support.markdown import INDENTED, Block, blocks, code
from tests.support.reader import reading

ROOT = Path(__file__).parents[3]
DOCS = ROOT / "docs"


def page(name):
    return (DOCS / name).read_text(encoding="utf-8")


def with_examples(*patterns):
    """Pages of the back ends have only `py` blocks, which client/frameworks runs."""
    names = (str(path.relative_to(DOCS)) for pattern in patterns for path in sorted(DOCS.glob(f"{pattern}.md")))
    return [name for name in names if blocks(page(name), "python", "console")]


def with_free_ports(text):
    named = sorted(set(re.findall(r"\b9[0-2]9\d\b", text)))
    ports = dict(zip(named, map(str, find_free_ports(len(named))), strict=True))
    return re.sub(r"\b\d{4}\b", lambda number: ports.get(number[0], number[0]), text)


@pytest.fixture
def reader(tmp_path):
    with reading(tmp_path / "the reader") as reader:
        yield reader


# --- guides --------------------------------------------------------------------------------------------------------

GUIDES = with_examples("urls-and-errors", "client", "queues", "data-modelling", "migrate", "python/*")
TASK_GUIDES = with_examples("tasks", "schedules", "workflows", "hooks", "tasks/*")
ON_A_DIRECTORY = ["concepts.md", "tasks.md", "command.md"]


def follow(reader, text):
    examples = [block for block in blocks(text) if block.file or block.language in {"python", "console", "log"}]
    assert examples
    reader.follow(*examples)


@pytest.mark.parametrize("guide", [guide for guide in GUIDES if guide not in ON_A_DIRECTORY] + TASK_GUIDES)
async def test_guide_works_on_a_node(make_cluster, reader, guide):
    """The guides on tasks get the node in place of their directory, so that no process has to start an engine."""
    node = await make_cluster(1).alone().serve()
    text = re.sub(r"localhost(:9090)?", node.endpoint, page(guide))
    if guide in TASK_GUIDES:
        text = text.replace("file:./app-data", f"kvorum://{node.endpoint}/app")
    follow(reader, text)


@pytest.mark.extended
@pytest.mark.parametrize("guide", ON_A_DIRECTORY)
def test_guide_works_on_a_directory(reader, guide):
    """No node runs."""
    follow(reader, page(guide).replace("kvorum://localhost/guide", "file:./app-data"))


@pytest.mark.fresh_interpreter
def test_tests_of_the_page_on_testing_pass(reader):
    """In a project without any configuration. A block that names a file is run with its guide."""
    text = page("python/testing.md") + page("python/details.md")
    examples = [block.text for block in blocks(text, "py") if not block.file]
    reader.follow(Block("py", "\n".join(["# test_page.py", *examples])))

    assert f"{len(examples)} passed" in reader.type("python -m pytest -q --basetemp=nodes")


@pytest.mark.parametrize("library", ["redis-py", "python-etcd3"])
def test_what_stands_beside_the_calls_of_another_library_runs(library):
    """Each line of its table, one after the other on the same data, with the functions that stand below."""
    section = page("migrate.md").partition(f"## From {library}\n")[2].partition("\n## ")[0]
    lines = re.findall(r"^\| .* \| `([^`|]+)` \|$", section, re.MULTILINE)
    assert len(lines) > 8
    with kvorum.connect("memory:") as db:
        known = {}
        for program in code(section, "python"):
            exec(program.replace("kvorum://localhost/app", "memory:"), known)
        known["db"] = db
        for line in lines:
            exec(line, known)
        known["changes"].close()


@pytest.mark.extended
def test_documentation_builds_and_every_link_leads_somewhere():
    """
    `make docs` fails on a link to a page or a heading that does not exist. The navigation has every page.

    The API reference has the public paths, constructors, inherited methods, and back ends without their frameworks.
    """
    built = subprocess.run(
        [sys.executable, str(DOCS / "scripts/build_site.py")], capture_output=True, text=True, check=False
    )

    assert built.returncode == 0, built.stdout + built.stderr
    assert (ROOT / "build" / "site" / "client" / "index.html").exists()
    pages, navigation = ROOT / "build" / "pages", (ROOT / "build" / "zensical.toml").read_text(encoding="utf-8")
    assert [path for path in pages.rglob("*.md") if f'"{path.relative_to(pages)}"' not in navigation] == []
    reference = (ROOT / "build/site/api/index.html").read_text(encoding="utf-8")
    described = set(re.findall(r'<h\d id="([\w.]+)"', reference))
    assert {f"kvorum.{name}" for name in kvorum.__all__} <= described
    assert {"kvorum.Transaction.get", "kvorum_client.backends.django.SessionStore.load"} <= described
    assert [name for name in described if "._" in name or ".database." in name] == []
    text = re.sub(r"<[^>]+>|\s", "", reference)
    assert [
        name for name in ("Queue", "Semaphore", "Election", "AsyncSubscription") if f";{name}(db:" not in text
    ] == []


# --- the README and the pages for operators ------------------------------------------------------------------------

ELSEWHERE = re.compile(r"\s*(make|docker|(\w+=\$\()?kubectl|helm|export PATH=)")
"""Blocks that need Kubernetes, call this very test, or say where the commands are."""
SERVE = re.compile(r"^.*\bkvorum serve\b.*&$", re.MULTILINE)
STARTED = """
started() { until [ $(cat output* *.log | grep -c '"event": "started"') -ge $1 ]; do sleep 0.1; done; }
"""
"""A person is slower than any node; a busy machine is not."""
PATIENT = "export KVORUM_CLUSTER__STEP_ASIDE=false KVORUM_CONSENSUS__ELECTION_TIMEOUT_MS=4000"
"""Less than other tests' clusters get, because `member replace` waits for one election timeout."""
COMMANDS_MIN = 20
"""The pages have at least so many commands: a change of their form must not empty the test."""


def on_this_machine(name):
    return [block for block in blocks(page(name), INDENTED, "toml", "python") if not ELSEWHERE.match(block.text)]


def programs_of_the_readme(url):
    programs = code(page("../README.md"), "python")
    assert programs
    for program in programs:
        moved, urls = re.subn(r'(?<=connect\(")[^"]+', url, program)
        assert urls == 1
        yield Block("python", moved)


def from_a_stopped_node(name):
    """The block that makes a new cluster from a node's directory, once all nodes are killed; it must have the data."""
    (block,) = (block for block in on_this_machine(f"operations/{name}.md") if "--from-directory data" in block.text)
    commands = f"kill -KILL $(jobs -pr); wait\n{block.text}kvorum get greeting | grep hello\nmv data/node_0 {name}\n"
    return Block(INDENTED, commands)


@pytest.mark.essential
def test_readme_and_the_pages_for_operators_work(reader):
    """In this order. The README's programs also run on a directory and on three nodes, whichever they name."""
    steps = [
        Block(INDENTED, f"{STARTED}\nexport KVORUM_ENDPOINTS=localhost:9090"),  # the default, with its other port
        *on_this_machine("../README.md"),
        Block(INDENTED, PATIENT),
        *programs_of_the_readme("file:./again"),
        *on_this_machine("operations/operate.md"),  # starts the three nodes
        *programs_of_the_readme("kvorum://localhost:9090,localhost:9091,localhost:9092/again"),
    ]
    for name in ("disk-space", "members", "backup", "backup-prefix", "restore"):
        steps += on_this_machine(f"operations/{name}.md")
    steps += map(from_a_stopped_node, ("recover", "scale"))
    script, numbers = with_free_ports("\0".join(step.text for step in steps)), count(1)
    assert script.count("\nkvorum ") >= COMMANDS_MIN
    script = SERVE.sub(lambda line: f"{line[0]}\nstarted {next(numbers)}", script)

    reader.follow(*(step._replace(text=text) for step, text in zip(steps, script.split("\0"), strict=True)))

    assert "Traceback" not in "".join([*reader.printed, reader.type("cat *.log")])


# --- the tutorial --------------------------------------------------------------------------------------------------

LOCAL, _, KUBERNETES = page("tutorial.md").partition("\n## 8. ")
IN_THE_CLONE = Block("sh", f"cd {shlex.quote(str(ROOT))}; export PYTHONUNBUFFERED=1")
LEADER = re.compile(r"^node (\d) at \S+ leads", re.MULTILINE)
COPIED = {"LEADER": LEADER, "BEFORE": re.compile(r"delete; before: --at-version (\d+)")}
"""The variables that a reader sets from the output before."""


def test_tutorial_prints_what_it_shows(reader):
    """Steps 1 to 7, without installing. The node that is killed is the leader, and no process logs a crash."""
    steps = blocks(with_free_ports(LOCAL))
    (install,) = (step for step in steps if "pip install" in step.text)
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
    assert set(re.search(r"\[(.+)\]", install.text)[1].split(",")) <= set(extras)
    steps.remove(install)
    (check,) = (step for step in steps if step.text == "kvorum version\n")
    steps[steps.index(check)] = check._replace(text=f"command {check.text}")  # the installed one, which is not forked

    for step in (IN_THE_CLONE, *steps):
        copied = COPIED.get(step.text.partition("=")[0])
        text = re.sub(r"\d+", copied.search(reader.printed[-1])[1], step.text, count=1) if copied else step.text
        reader.follow(step._replace(text=text))

    killed, elected = LEADER.findall("".join(reader.printed))
    assert killed != elected
    logs = {log.name: log.read_text() for log in (reader.home / "tea-shop").glob("*.log")}
    assert len(logs) == 5
    assert [name for name, text in logs.items() if "Traceback" in text] == []


@pytest.mark.needs("helm")
def test_chart_takes_the_values_of_the_tutorial(reader):
    """Step 8. The installation is only rendered, with the notes that tell a program its URL."""
    values, template, install, url = blocks(KUBERNETES)
    reader.follow(IN_THE_CLONE, blocks(LOCAL)[0], values, template)

    (command,) = re.findall(r"^helm install (.*)", install.text, re.MULTILINE)
    notes = """'extraObjects=[{"notes": "{{ include \\"kvorum/templates/NOTES.txt\\" . | b64enc }}"}]'"""
    rendered = reader.type(f"helm template {command} --set-json {notes}")
    assert url.text.strip() in base64.b64decode(re.search(r"^notes: (.+)", rendered, re.MULTILINE)[1]).decode()
