"""Each URL of kvorum reaches kvorum, wherever Celery and kombu handle it. Other URLs stay as they are."""

import pickle
import re
import subprocess
import sys
from pathlib import Path
from urllib.parse import quote

import pytest
from celery import Celery
from kombu import Connection, serialization
from kombu.exceptions import SerializerNotInstalled
from kombu.utils.url import maybe_sanitize_url

import kvorum
from kvorum.testing import Certificates, LocalCluster
from kvorum_client.celery import Backend, Transport, _urls
from tests.support.tunnel import tunnel

CALL = "import jobs; print('sum', jobs.add.delay(1, 2).get(60))"
SECRET = "kvorum_s3cr3t"


def python(*arguments):
    return subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=True).stdout.strip()


def application(url):
    return Celery(broker=url, backend=url, set_as_current=False)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("kvorum://a/app", None),
        ("kvorum://a:1,b:2/app/more?timeout=5", None),
        ("kvorums://kvorum.shop.svc/app?ca_file=/etc/ca.crt&token_file=/etc/a%2Bb", None),
        ("kvorum+file:///var/data", "file:///var/data?own=false"),
        ("kvorum+file://./data?timeout=5", "file://./data?timeout=5&own=false"),
        ("kvorum+file:///var/data?own=true", "file:///var/data?own=true"),
        ("kvorum+memory://", "memory://"),
    ],
)
def test_url_survives_clones_and_pickles(written, meant):
    """Of a connection, and of a back end. The banner shows it without options. Nothing connects."""
    app = application(written)
    first = app.connection_for_write()
    for each in (first, first.clone().clone(), pickle.loads(pickle.dumps(first))):
        assert isinstance(each.transport, Transport)
        assert _urls.broker_url(each) == (meant or written)
    assert first.as_uri() == app.backend.as_uri() == written.partition("?")[0]
    for each in (app.backend, pickle.loads(pickle.dumps(app.backend))):
        assert isinstance(each, Backend)
        assert _urls.checked(each.url) == (meant or written)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("file:./data", "file://./data?own=false"),
        ("file:/var/data", "file:///var/data?own=false"),
        ("file:///var/data", "file:///var/data?own=false"),
        ("kvorum+file:data", "file://./data?own=false"),
        ("memory:", "memory://"),
        ("kvorum:host/app", "kvorum://host/app"),
        ("kvorums//host/app", "kvorums://host/app"),
    ],
)
def test_url_that_kombu_would_take_for_a_host_of_rabbitmq_is_ours(written, meant):
    """Nothing connects."""
    connection = application(written).connection().clone()
    assert isinstance(connection.transport, Transport)
    assert _urls.broker_url(connection) == meant


@pytest.mark.parametrize(
    "url", ["kvorm://host", "kvorum+file+x://host", "kvorum:/host", "kvorum://", '"kvorum://host"']
)
def test_misspelt_url_is_refused(url):
    """By kombu or by kvorum, before anything connects."""
    with pytest.raises((KeyError, ValueError), match=r"No such transport|no URL of kvorum|names no host"):
        _urls.broker_url(application(url).connection())


def test_refusal_offers_urls_that_suit_the_settings(tmp_path, monkeypatch):
    """Without the prefix, file:// is Celery's own back end. KVORUM_URL takes no prefix."""
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=r"kvorum\+file:///var/lib/shop or kvorum\+file://\./app-data") as refusal:
        _urls.broker_url(application("kvorum+file://var/x").connection())
    offered = str(refusal.value).rpartition(" ")[2]
    assert offered == f"kvorum+file://{tmp_path}/var/x?own=false"
    assert isinstance(application(offered).backend, Backend)

    monkeypatch.setenv("KVORUM_URL", "file://var/x")
    with pytest.raises(ValueError, match="open it as file:///"):
        _urls.checked(None)


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        (f"kvorum://:{SECRET}@127.0.0.1:PORT/app", "token_file"),
        (f"kvorum://{SECRET}@127.0.0.1:PORT/app", "token_file"),
        (f"kvorum://127.0.0.1:PORT/app?token={SECRET}", "token_file"),
        ("kvorum://127.0.0.1:PORT;kvorum://127.0.0.1:PORT/app", "commas"),
    ],
)
def test_url_in_the_manner_of_redis_gets_advice_and_shows_no_token(node, url, advice):
    """At the first call."""
    url = url.replace("PORT", str(node.nodes[0].port))
    app = application(url)
    with pytest.raises(ValueError, match=advice) as of_broker:
        app.connection().ensure_connection(max_retries=0).default_channel.queue_purge("celery")
    with pytest.raises(ValueError, match=advice) as of_backend:
        app.AsyncResult("any").ready()
    assert SECRET not in f"{of_broker.value} {of_backend.value} {app.connection()!r} {maybe_sanitize_url(url)}"


@pytest.mark.parametrize("setting", ["broker_use_ssl", "redis_backend_use_ssl"])
def test_leftover_setting_for_tls_is_refused_beside_a_url_without_tls(setting):
    """Nothing connects."""

    def urls(url):
        app = application(url)
        app.conf[setting] = {"ssl_cert_reqs": 2}
        return {_urls.broker_url(app.connection_for_write()), app.backend.url}

    assert urls("kvorums://127.0.0.1:1/app") == {"kvorums://127.0.0.1:1/app"}
    with pytest.raises(ValueError, match=f"write kvorums://, or remove {setting}"):
        urls("kvorum://127.0.0.1:1/app")


def test_worker_with_a_wrong_url_ends_and_says_why(node, make_site):
    """It does not wait for a broker."""
    worker = make_site(f"{node.url}?token={SECRET}", result_backend=None).worker(wait=False)
    assert worker.wait(60) != 0
    assert "unknown option 'token'" in worker.text
    assert SECRET not in worker.text


@pytest.mark.parametrize(
    ("url", "transport", "host"),
    [
        ("redis://:secret@cache:1/0", "redis", "cache"),
        ("amqp://kvorum:secret@file//", "amqp", "file"),
        ("memory://", "memory", None),
        ("kvorum:5672", "amqp", "kvorum:5672"),
        ("file:5672", "amqp", "file:5672"),
        ("kvorum", "amqp", "kvorum"),
    ],
)
def test_other_urls_stay_as_they_are(url, transport, host):
    """Nothing connects."""
    connection = Connection(url)
    assert (connection.transport_cls, connection.hostname) == (transport, host)
    assert maybe_sanitize_url(url) in {url.replace("secret", "**"), "amqp://kvorum:**@file//", "memory:///"}


def test_other_users_of_kombu_import_only_the_hook():
    """Which adds no serializer that could be used."""
    program = "import sys, kombu.messaging; print([name for name in sys.modules if name.startswith('kvorum')])"
    assert python("-c", program) == "['kvorum_kombu']"
    with pytest.raises(SerializerNotInstalled):
        serialization.dumps({}, "kvorum")
    assert serialization.registry.name_to_type["kvorum"] not in serialization.registry._decoders


def test_hook_lets_another_kombu_be_imported():
    """Here one that lacks a function which the hook wraps."""
    assert python("-c", "import kombu.utils.url as u; del u.sanitize_url; import kombu.messaging; print('ok')") == "ok"


@pytest.fixture
def closed(tmp_path):
    """As the chart installs it: TLS, a login, and one address that is no node's own. Gives URL and token."""
    certificates = Certificates(tmp_path / "tls")
    with LocalCluster(tmp_path / "node", size=1, certificates=certificates) as nodes:
        nodes.start()
        nodes.leader()

        def command(*words):
            return python("-m", "kvorum", "--ca-file", certificates.ca, *words, "--endpoints", nodes.endpoints[0])

        token = command("user", "add", "shop")
        for words in ("grant shop read shop", "grant shop write shop", "access close"):
            command(*words.split())
        with tunnel(nodes.nodes[0].port) as (port, _):
            yield f"kvorums://localhost:{port}/shop?timeout=60&ca_file={quote(certificates.ca)}", token
            nodes.stop()


def test_url_of_the_chart_works_and_shows_no_token(closed, make_site, tmp_path):
    """The worker has its token in a file, and the caller in a variable. The user may use only the URL's subspace."""
    url, token = closed
    (tmp_path / "token").write_text(token)
    site = make_site(f"{url}&token_file={quote(str(tmp_path / 'token'))}")
    worker = site.worker("prefork", "--loglevel=debug", "--task-events", concurrency=1)
    ask = "i = jobs.app.control.inspect(limit=1, timeout=60); print(i.conf(), i.stats(), i.report())"
    variables = {"CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": url}

    told = site.run("-c", f"{CALL}; {ask}", environment=variables | {"KVORUM_TOKEN": token}).stdout
    refused = site.run("-c", CALL, environment=variables | {"KVORUM_TOKEN": SECRET}).stdout

    assert "sum 3" in told
    assert told.count(worker.name) >= 3
    assert "UNAUTHENTICATED" in refused
    assert SECRET not in refused
    assert token not in told + worker.text


@pytest.mark.extended
def test_worker_takes_no_task_until_the_result_back_end_accepts_its_login(closed, url, make_site, tmp_path):
    """The broker accepts it from the start."""
    results, token = closed
    (file := tmp_path / "token").write_text(SECRET)
    site = make_site(url, result_backend=f"{results}&token_file={quote(str(file))}", task_track_started=True)
    site.task("mark", "a").delay()
    worker = site.worker(wait=False)
    site.until(lambda: "result_backend is refused: UNAUTHENTICATED" in worker.text or site.notes("ready"))
    assert not site.notes("ready")
    file.write_text(token)
    site.until(lambda: site.notes("begin") == ["a"])


def test_several_hosts_with_ports_work_in_the_settings_of_django(node, make_site):
    """Under the names that ``namespace="CELERY"`` reads. Both hosts are the one node."""
    url = f"kvorum://{node.endpoints[0]},localhost:{node.nodes[0].port}/several"
    settings = {"CELERY_BROKER_URL": url, "CELERY_RESULT_BACKEND": url}
    source = f"app = Celery('jobs'); app.config_from_object({settings!r}, namespace='CELERY')"
    site = make_site(url, source)
    worker = site.worker()
    inspect = site.app.control.inspect(limit=1, timeout=60)

    assert site.task("add", 1, 2).delay().get(60) == 3
    assert worker.text.count(url) >= 2
    assert inspect.stats()[worker.name]["broker"]["hostname"] == url
    assert url in inspect.report()[worker.name]["ok"]
    assert inspect.conf()[worker.name]["CELERY_RESULT_BACKEND"] == url
    with kvorum.connect(node.url) as db:
        assert (db / "several" / _urls.SUBSPACE).count()


@pytest.mark.extended
def test_directory_is_shared_by_a_web_process_and_a_prefork_worker(make_site):
    """The URL is relative, and a task changes its working directory. A message waits in it while nothing runs."""
    site = make_site("kvorum+file://./data?timeout=60", "@app.task\ndef wander():\n    os.chdir('elsewhere')\n")
    (site.directory / "elsewhere").mkdir()
    assert site.run("-c", "import jobs; jobs.wander.delay()").stdout == ""
    worker = site.worker("prefork", "--max-tasks-per-child=2", concurrency=1)

    assert site.run("-c", f"{CALL}; {CALL}").stdout == "sum 3\nsum 3\n"
    assert worker.stop(60) == 0
    assert "jobs.wander" in worker.text
    assert [*(site.directory / "elsewhere").iterdir()] == []


def test_fixture_kvorum_backends_keeps_messages_and_results_in_memory(url, request):
    """Also for an application that has used the real database before."""
    app = application(url)
    app.send_task("before", ignore_result=True)
    in_memory = request.getfixturevalue("kvorum_backends")(url)

    app.send_task("within", ignore_result=True)
    app.send_task("within", ignore_result=True)
    app.backend.mark_as_done("task", 7)

    assert app.AsyncResult("task").get(60) == 7
    assert in_memory.count()
    assert app.control.purge() == 2
    with kvorum.connect(url) as real:
        assert not (real / _urls.SUBSPACE / "result").count()


def test_kombu_alone_runs_the_example_of_the_manual():
    """In a new process, where nothing else has loaded kombu's entry points."""
    page = (Path(__file__).parents[4] / "docs" / "frameworks.md").read_text()
    example = page.partition("## kombu without Celery")[2].split("```")[1].removeprefix("py")
    program = example.replace("kvorum://localhost/shop", "kvorum+memory://") + "print(message.payload)"
    assert python("-c", program) == "{'order': 7}"


@pytest.mark.parametrize(
    "url",
    [
        "kvorum://:Xq7?Zk9@h/app",
        "kvorum://u:Xq7,a=Zk9@h/app",
        "kvorum://:Xq7/Zk9@h/app",
        "kvorum://h/app?password=Xq7@Zk9",
        "kvorum://h/app&password=Xq7",
        "kvorum://:Xq7",
    ],
)
def test_banner_shows_no_piece_of_a_password(url):
    """Celery prints the URL before kvorum can refuse it."""
    assert not re.search("Xq7|Zk9", _urls.shown(url))
