"""
Prints the public surface of the release that runs it, as a JSON object of facts by name.

python surface.py ROOT CONFIG [NAME...]: the release's source, the file of three running nodes, and Python names to
describe besides the exported ones. A fact is a signature or a set of words; `test_surface.py` says how they compare.
"""

import asyncio
import contextlib
import dataclasses
import functools
import http.client
import importlib
import inspect
import itertools
import json
import os
import pkgutil
import re
import socket
import sys
import tempfile
import time
import tomllib
import typing
from pathlib import Path

import typer
import yaml

import kvorum.cli
import kvorum_client
from kvorum.cli.commands import app
from kvorum.config.settings import Section, Settings

MODULES = "kvorum kvorum.testing kvorum_client kvorum_client.telemetry kvorum_client.toolkit kvorum_client.tuples"
HANDED_OUT = re.compile(
    r"(Async)?(Database|Transaction|Changes|Lock|Lease|Mirror)|MirrorSnapshot|SnapshotReads|Watch|ClusterOfTest"
)
"""Programs get these from kvorum and never construct them."""
PROTOCOLS = re.compile(r"__(a?enter|a?exit|a?iter|a?next|truediv|contains|call|await|getitem|len)__")
INTERNAL_BASE = re.compile(r"_|BaseMirror")

COMMANDS = """
    version; status; verify; check; member list; leader show; set k v; get k; range; delete k; get k; wal compact
    snapshot save {file}; snapshot save {file}; snapshot status {file}; snapshot status {config}
    snapshot restore {file} --db-path {folder}/restored; wal inspect {folder}/restored/log
    set k v --url {url}; get k --url {url}; range --url {url}; delete k --url {url}
    snapshot save {folder}/backups/ --keep 1; snapshot list {folder}/backups/; snapshot prove {folder}/backups/
    import {export} --url {url} --keep-expired; export {folder}/export --url {url}; lock job --url {url} -- true
    queue list --url {url}; queue dead orders --url {url}; queue retry orders --all --url {url}
    queue discard orders --all --url {url}; queue discard orders absent --url {url}
    lease grant 600; lease list; lease renew {lease}; lease revoke {lease}; lease revoke {lease}
    user add ana; user token ana; role add readers; grant readers read app; grant ana --role readers; access show
    revoke ana --role readers; user end-tokens ana; user remove ana; role remove readers
    member add {absent}; member remove 3; member remove 9; leader move; check-config -c {config} -n 0
    status -e {absent}; member list -e {absent}; get k -e {absent} --timeout 0.1; get; no-such-command
"""
COMMANDS_WITH_TASKS = """
    tasks list --url {root}; tasks jobs default dead --url {root}; tasks show {done} --url {root}
    tasks show {dead} --url {root}; tasks show absent --url {root}; tasks retry {dead} --url {root}
    tasks retry --dead default --url {root}; tasks cancel {dead} --url {root}; tasks cancel {done} --url {root}
    tasks pause default --url {root}; tasks resume default --url {root}; tasks purge default cancelled --url {root}
    worker no_such_module:app; worker no_such_module:app --concurrency 999
    snapshot list {archive}; snapshot prove {archive} --at end --identity {key}
    snapshot prove {archive} --at-version 1 --identity {key}; history b --backup {archive} --identity {key}
    status --url {root}; reclaim
"""
"""Once the cluster has stored tasks and the report of an archiver."""
COMMANDS_WITH_SCHEDULES = """
    schedules list --url {root}; schedules list --late --url {root}; schedules pause stored --url {root}
    schedules resume stored --url {root}; schedules run stored --url {root}; schedules run absent --url {root}
    schedules delete stored --url {root}; schedules delete stored --url {root}
    tasks stats --url {root}; tasks jobs default waiting --task echo --url {root}; tasks delete default --url {root}
    tasks purge paused waiting --url {root}; tasks delete paused --url {root}
"""
"""Once there is a stored schedule too."""
COMMANDS_WITH_STARTS = """
    tasks show {interrupted} --url {root}; tasks enqueue echo --queue shell --args [1] --url {root}
    tasks enqueue echo --queue shell --delay 600 --url {root}; tasks enqueue echo --args 1 --url {root}
    tasks enqueue echo --after absent --url {root}; tasks purge shell waiting delayed --url {root}
"""
"""Once there is a job that was interrupted."""
INTERRUPTED = f"{99:028}"
FIXTURES = Path(__file__).parents[1] / "fixtures"


def word(value):
    return json.dumps(value, separators=(",", ":"), default=str).replace(" ", "\\u0020")


# --- Python ---


def exported():
    """Dotted names of what the public modules offer, and of their classes' members."""
    seen = set()
    for path in MODULES.split():
        module = importlib.import_module(path)
        own = [name for name, thing in vars(module).items() if getattr(thing, "__module__", None) == path]
        for name in sorted(name for name in getattr(module, "__all__", own) if name[0] != "_"):
            yield f"{path}.{name}"
            thing = getattr(module, name)
            if inspect.isclass(thing) and thing.__module__.startswith("kvorum") and thing not in seen:
                seen.add(thing)
                yield from (f"{path}.{name}.{member}" for member in members(thing, inherited=False))


def resolved(path):
    """Unlike `pkgutil.resolve_name`, it raises the error of a module that fails to load."""
    found = importlib.import_module(path.partition(".")[0])
    for part in path.split(".")[1:]:
        if inspect.ismodule(found) and not hasattr(found, part):
            found = importlib.import_module(f"{found.__name__}.{part}")
        else:
            found = getattr(found, part)
    return found


@functools.cache
def members(kind, *, inherited=True):
    """Methods and attributes. Errors leave what they inherit to their base."""
    found = set()
    for each in kind.__mro__ if inherited or not issubclass(kind, Exception) else [kind]:
        if each.__module__.startswith("kvorum"):
            found |= {*vars(each), *inspect.get_annotations(each)}
            with contextlib.suppress(KeyError, OSError, TypeError):
                found |= set(re.findall(r"self\.(\w+)(?:: [^=]+)? = ", inspect.getsource(vars(each)["__init__"])))
    constructor = [] if HANDED_OUT.fullmatch(kind.__name__) else ["__init__"]
    return constructor + sorted(name for name in found if name[0] != "_" or PROTOCOLS.fullmatch(name))


def signature(function):
    """Names, kinds and defaults of the parameters."""
    try:
        found = inspect.signature(function)
    except ValueError:  # that of Exception
        return "(*arguments)"
    plain = (type(None), bool, int, float, str, bytes, tuple, type)
    parameters = [
        each.replace(annotation=each.empty, default=each.default if isinstance(each.default, plain) else ...)
        for each in found.parameters.values()
    ]
    is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(inspect.unwrap(function))
    awaited = is_async or re.match("Awaitable|Coroutine", str(found.return_annotation))
    return "async " * bool(awaited) + re.sub("<class '(.*?)'>", r"\1", str(inspect.Signature(parameters)))


def described(name):
    """The fact about a dotted name; None if it is gone."""
    parent, _, last = name.rpartition(".")
    try:
        owner = resolved(parent)
        thing = getattr(owner, last, None) if inspect.isclass(owner) and last in members(owner) else resolved(name)
    except ImportError as error:  # a module that lacks its framework exists, and no more is known of it
        return None if (error.name or "").startswith("kvorum") else ""
    except AttributeError:
        return None
    if last.startswith("__"):
        return signature(owner) if last == "__init__" else "value"
    if inspect.isclass(thing):
        return " ".join(
            ["class", *(base.__name__ for base in thing.__mro__[1:-1] if not INTERNAL_BASE.match(base.__name__))]
        )
    return signature(thing) if inspect.isfunction(thing) or inspect.ismethod(thing) else "value"


def python(asked):
    for name in {*exported(), *asked}:
        if (fact := described(name)) is not None:
            yield f"python {name}", fact


# --- the command line ---


def flags(command, path):
    """A command's arguments and required options as a signature; each option with its spellings and default."""
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    options = [each for each in command.params if each not in arguments]
    parts = [f"argument{at}" + "=..." * (not each.required) for at, each in enumerate(arguments, 1)]
    required = [each.opts[0].strip("-").replace("-", "_") for each in options if each.required]
    yield f"command {path}", f"({', '.join([*parts, *['*'][: len(required)], *required])})"
    for option in options:
        words = [*option.opts[1:], "switch" if option.is_flag else f"values={option.nargs}"]
        words += [f"default={word(option.default)}"] * (option.default not in (None, False))
        yield f"flag {path} {option.opts[0]}", " ".join(words + [f"${option.envvar}"] * bool(option.envvar))
    for name, each in getattr(command, "commands", {}).items():
        yield from flags(each, f"{path} {name}")


def shape(value, path):
    """Every path in a JSON value, with its type."""
    yield path, "" if value is None else type(value).__name__.replace("float", "number").replace("int", "number")
    if isinstance(value, dict):
        for key, each in value.items():
            yield from shape(each, f"{path}.{'N' if re.search(r'[0-9]$', key) and key != 'sha256' else key}")
    elif isinstance(value, list):
        for each in value:
            yield from shape(each, f"{path}[]")


def run(arguments, folder):
    """Exit code and output of a command; a fork saves the imports."""
    output = Path(folder, "output")
    if not (child := os.fork()):
        code = 99
        try:
            os.dup2(os.open(output, os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 1)
            os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
            sys.argv = ["kvorum", *arguments]
            kvorum.cli.main()
        except SystemExit as end:
            sys.stdout.flush()
            code = end.code or 0
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), output.read_text()


def outcomes(lines, known, config, endpoints):
    """Exit codes and JSON output of commands."""
    for module in pkgutil.iter_modules(kvorum.cli.__path__, "kvorum.cli."):
        importlib.import_module(module.name)
    os.environ["KVORUM_ENDPOINTS"] = ",".join(endpoints)
    done = set()
    with tempfile.TemporaryDirectory() as folder, socket.socket() as absent:
        absent.bind(("127.0.0.1", 0))
        places = {"folder": folder, "file": f"{folder}/file", "config": config, "url": f"kvorum://{endpoints[0]}/app"}
        places["export"] = FIXTURES / "0.3.0/shop.jsonl"
        places |= {"root": f"kvorum://{endpoints[0]}", "done": f"{1:028}", "dead": f"{2:028}"}
        places["interrupted"] = INTERRUPTED
        places |= {"archive": f"{FIXTURES}/archive_format_1/backups/", "key": Path(folder, "key")}
        places["key"].write_text(json.loads((FIXTURES / "archive_format_1/expected.json").read_text())["identity"])
        places["absent"] = f"127.0.0.1:{absent.getsockname()[1]}"
        for line in re.split(r"\s*[;\n]\s*", lines.strip()):
            words = line.split()
            is_group = any(name.startswith(f"command kvorum {words[0]} ") for name in known)
            command = " ".join(["kvorum", *words[: 2 if is_group else 1]])
            as_json = ["-o", "json"] * (f"flag {command} --output" in known)
            code, output = run([*(each.format(**places) for each in words), *as_json], folder)
            name = f"kvorum {line}" + ", again" * (line in done)
            done.add(line)
            yield f"exit {name}", str(code)
            if as_json and code == 0:
                document = json.JSONDecoder().raw_decode(output or "null")[0]  # or the first of several lines
                yield from shape(document, f"json {name} $")
                if command == "kvorum lease grant":
                    places["lease"] = document["lease_id"]


# --- HTTP ---


def ask(endpoint, method, path, content=None):
    host, _, port = endpoint.rpartition(":")
    with contextlib.closing(http.client.HTTPConnection(host, int(port) - 1000, timeout=120)) as connection:
        body, headers = (json.dumps(content), {"Content-Type": "application/json"}) if content else (None, {})
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return response, response.read()


def literals(folder, pattern):
    return {found for file in folder.glob("*.py") for found in re.findall(f'"({pattern})"', file.read_text())}


def routes(root, endpoint):
    """Each path in the source that a node serves, with its methods and what GET answers."""
    for path in {"/console/", *literals(root / "service/kvorum/observe", "/[a-z/-]*")}:
        response, _ = ask(endpoint, "OPTIONS", path)
        words = response.getheader("Allow", "").split(",")
        if "GET" in words:
            response, body = ask(endpoint, "GET", path)
            words += [str(response.status), response.headers.get_content_type()]
            if words[-1] == "application/json":
                yield from shape(json.loads(body), f"json GET {path} $")
        if response.status != 404:
            yield f"route {path}", " ".join(words)
    for check in re.findall(r"^\[.\](\w+)", ask(endpoint, "GET", "/readyz?verbose")[1].decode(), re.MULTILINE):
        yield f"route /readyz?verbose {check}", ""


def metrics(root, endpoints):
    """Type and labels. Only pods export those of Kubernetes, so their names are taken from the source."""
    text = "".join(ask(endpoint, "GET", "/metrics")[1].decode() for endpoint in endpoints)
    for name, kind in re.findall(r"^# TYPE (\w+) (\w+)$", text, re.MULTILINE):
        samples = " ".join(re.findall(rf"^{name}(?:_bucket)?\{{(.*)\}} ", text, re.MULTILINE))
        yield f"metric {name}", " ".join([kind, *sorted(set(re.findall(r'(\w+)="', samples)))])
    for name in literals(root / "service/kvorum/kubernetes", r"kvorum_\w+"):
        yield f"metric {name}", ""


# --- tasks and the archive ---


async def store_tasks(endpoints):
    async with kvorum_client.KvorumClient(endpoints, timeout_s=120) as client:
        for key, value in json.loads((FIXTURES / "tasks-1.json").read_text()).items():
            await client.set(key.encode("latin-1"), value.encode("latin-1"))


def with_tasks(root, known, config, endpoints):
    """The options of a task, and what nodes and commands show only if there are tasks and an archiver."""
    options = kvorum.Tasks("memory:").task(name="any")(lambda: None).options
    for name, default in dataclasses.asdict(options).items():
        yield f"setting task {name}", f"default={word(default)}"
    asyncio.run(store_tasks(endpoints))
    page = json.loads(ask(endpoints[0], "GET", "/status")[1])
    now_ms = time.time_ns() // 10**6
    window = {"first": 1, "last": page["applied_index"], "since_ms": now_ms, "until_ms": now_ms}
    report = {"cluster_id": page["cluster_id"], "stored": window["last"], "window": window}
    response, body = ask(endpoints[0], "POST", "/admin/archive", report)
    assert response.status == 200, body
    deadline = time.monotonic() + 120
    while not all(b'schedule="hourly"' in ask(each, "GET", "/metrics")[1] for each in endpoints):
        assert time.monotonic() < deadline, "the nodes export no metrics of the tasks"
        time.sleep(0.1)
    yield from metrics(root, endpoints)
    yield from shape(json.loads(ask(endpoints[0], "GET", "/status")[1]), "json GET /status $")
    yield from outcomes(COMMANDS_WITH_TASKS, known, config, endpoints)
    with kvorum.connect(f"kvorum://{endpoints[0]}?timeout=120") as db:
        app = kvorum.Tasks(db)
        app.set_schedule("stored", app.named("echo"), every=3600, args=["stored"])
    yield from outcomes(COMMANDS_WITH_SCHEDULES, known, config, endpoints)
    yield from with_starts(known, config, endpoints)


def with_starts(known, config, endpoints):
    """What Python and the commands show of a job that was interrupted."""
    with kvorum.connect(f"kvorum://{endpoints[0]}?timeout=120") as db:
        app, stored = kvorum.Tasks(db), db / "kvorum.tasks"
        record = stored.get(("job", app.named("echo").using(queue="model").enqueue(1).id))
        stored.set(("job", INTERRUPTED), record | {"id": INTERRUPTED, "interrupted": [[1, record["due"], "a deploy"]]})
        yield from shape(app.job(INTERRUPTED).info().to_dict(), "json JobInfo.to_dict() $")
        yield from shape(app.queue("model").stats().to_dict(), "json TaskQueueStats.to_dict() $")
    yield from outcomes(COMMANDS_WITH_STARTS, known, config, endpoints)


# --- the protocol ---


def idl(root):
    """What programs in other languages are generated from: namespaces, fields with their numbers, and methods."""
    text = "".join(file.read_text() for file in root.glob("*/kvorum_idl/*.thrift"))
    text = re.sub(r"(?s:/\*.*?\*/)|(//|#).*", "", text)
    for language, name in re.findall(r"^namespace (\w+) (\S+)", text, re.MULTILINE):
        yield f"idl namespace {language}", name
    for owner, body in re.findall(r"^struct (\w+) \{(.*?)\}", text, re.MULTILINE | re.DOTALL):
        for number, need, kind, name in re.findall(r"(\d+): (required|optional) (.+?) (\w+)(?: = .*)?,", body):
            yield f"idl {owner}.{name}", f"{number} {need} {kind.replace(' ', '')}"
    for result, name, request in re.findall(r"(\w+) (\w+)\(1: (\w+) request\)", text):
        yield f"idl method {name}", f"takes={request} gives={result}"


# --- configuration ---


def settings():
    for section, field in Settings.model_fields.items():
        if inspect.isclass(field.annotation) and issubclass(field.annotation, Section):
            for key, each in field.annotation.model_fields.items():
                choices = [f"choice={name}" for name in typing.get_args(each.annotation) if isinstance(name, str)]
                yield f"setting {section}.{key}", " ".join([f"default={word(each.default)}", *choices])


def chart(values, path):
    for key, value in values.items():
        if isinstance(value, dict):
            yield f"{path}{key}", ""
            yield from chart(value, f"{path}{key}.")
        else:
            yield f"{path}{key}", f"default={word(value)}"


def main(root, config, *asked):
    root, endpoints = Path(root), tomllib.loads(Path(config).read_text())["deployment"]["replica_endpoints"]
    endpoints.sort(key=lambda each: json.loads(ask(each, "GET", "/status")[1])["role"] != "leader")  # it knows most
    found = dict(flags(typer.main.get_command(app), "kvorum"))
    values = yaml.safe_load((root / "helm/kvorum/values.yaml").read_text())
    parts = [python(asked), settings(), chart(values, "chart "), idl(root), metrics(root, endpoints)]
    parts += [*(routes(root, endpoint) for endpoint in endpoints), outcomes(COMMANDS, found, config, endpoints)]
    parts.append(with_tasks(root, found, config, endpoints))
    for name, fact in itertools.chain(*parts):
        found[name] = found.get(name) or fact  # null in one place says nothing about the type
    json.dump(found, sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
