"""Mistyped URLs: a list names no other place in silence, and no message shows a secret."""

import itertools
import warnings

import pytest

from kvorum_client import KvorumClient, PermissionDeniedError, Token
from kvorum_client._base.hiding import hide_secrets
from kvorum_client.backends.connection import Connection
from kvorum_client.database import connect_async
from kvorum_client.database.opening.url import parse


def offered_for(url):
    with pytest.raises(ValueError, match="If you have stored data with this URL") as refused:
        parse(url)
    return str(refused.value).rpartition(" ")[2]


@pytest.mark.parametrize(
    ("path", "names"),
    [
        ("app;kvorum://b/app", ("app;kvorum:", "b", "app")),
        ("app; kvorum://b/app", ("app; kvorum:", "b", "app")),
        ("app kvorums://b/app", ("app kvorums:", "b", "app")),
        ("app/\nkvorum://b/app", ("app", "kvorum:", "b", "app")),
        ("appkvorum://b", ("appkvorum:", "b")),
        ("app|b/app", ("app|b", "app")),
        ("app b/app", ("app b", "app")),
        ("app node2", ("app node2",)),
        ("app 10.0.0.2", ("app 10.0.0.2",)),
        ("app;", ("app;",)),
        ("app:9090", ("app:9090",)),
        ("${APP}", ("${APP}",)),
        ("%SHOP%", ("%SHOP%",)),
        ("./app", (".", "app")),
    ],
)
def test_mistyped_path_is_refused_and_keeps_its_data(path, names):
    """The URL that the refusal offers names the same keys, with the same hosts and options."""
    address = parse(offered_for(f"kvorum://a,[::1]/{path}?values=str"))
    assert (address.endpoints, address.path, address.values) == (("a:9090", "[::1]:9090"), names, "str")


@pytest.mark.parametrize(
    "rest", [";file:/b", ",file:/b", " file:/b", ";", ",", "&timeout=5", " kvorum://b", "/$DATA", "/${DATA}", "{name}"]
)
def test_mistyped_directory_is_refused_and_keeps_its_data(rest, tmp_path):
    """The URL that the refusal offers names the same directory."""
    assert parse(offered_for(f"file:{tmp_path}/a{rest}")).directory == str(tmp_path / f"a{rest}")


@pytest.mark.parametrize("path", ["//var/lib/shop", "//localhost/srv", "//data", "$DATA/shop", "%HOME%/shop"])
def test_url_that_would_lead_below_the_working_directory_is_refused(path, tmp_path, monkeypatch):
    """A slash is missing, or a variable was not replaced."""
    monkeypatch.chdir(tmp_path)
    assert parse(offered_for(f"file:{path}")).directory == str(tmp_path / path.lstrip("/"))


@pytest.mark.parametrize("url", ["", "kvorum://a/app?token_file=", "kvorums://a?ca_file=&timeout=5"])
def test_empty_url_or_option_is_refused(url, monkeypatch):
    """No default takes its place."""
    monkeypatch.setenv("KVORUM_URL", "memory:")
    with pytest.raises(ValueError, match="empty"):
        parse(url)


@pytest.mark.parametrize("between", [";", " ", ", ", ",", "|"])
@pytest.mark.parametrize("url", ["kvorum://a", "kvorum://a:1", "kvorum://a/app?timeout=5", "memory:"])
def test_list_that_never_led_to_data_is_refused(url, between):
    """When the URL is read, and not by the first call."""
    with pytest.raises(ValueError, match="Give one URL, with commas between its hosts"):
        parse(url + between + url)


@pytest.mark.parametrize(
    "url",
    [
        "kvorum://a, b:1,[::1]/shop:prod/my shop/v1.2/ana@example.org",
        "kvorum://a/app?token_file=/run/shop@1/token # was redis://cache",
        "file:./a, b/c d",
        "file://./a",
        "file://~/a",
    ],
)
def test_usual_url_is_taken(url, recwarn):
    """Names may have spaces, colons and an @."""
    parse(url)
    assert not recwarn.list


PASSWORDS = [f"Xq7{sign}Zk9" for sign in ["", *"@/?#&=,;:% '\"\\[]\n\uff0f", "%40", "://", " /", "?a=", "/a b/"]]
PLACES = [
    "redis://:{}@h:6379/0",
    "REDISS://user:{}@h",
    "sentinel://:{0}@a;sentinel://:{0}@b",
    "redis://a,redis://:{}@b",
    "unix://:{}@/run/redis.sock",
    "amqp://guest:{}@h//",
    ":{}@h:6379",
    "redis://h/0?password={}",
    "h:6380,password={},ssl=True",
    "kvorum://:{}@h/app",
    "kvorums://user:{}@h/app?timeout=x",
    "kvorum://h/app?token={}",
    "kvorum://h/app?timeout=5;password={}",
    "kvorum://h/app;redis://:{}@h/0",
    "file:./data;redis://:{}@h/0",
    "memory:?password={}",
]


def said_by(call, *arguments):
    """All warnings, and the whole chain of exceptions, also those that a traceback leaves out."""
    said = []
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        try:
            call(*arguments)
        except ValueError as problem:
            link = problem
            while link:
                said.append(repr(link))
                link = link.__cause__ or link.__context__
    return " ".join([*said, *(str(each.message) for each in warned)])


@pytest.mark.parametrize("place", PLACES)
def test_no_message_shows_a_piece_of_a_password(place):
    """Whichever sign the password has."""
    for password in PASSWORDS:
        url = place.format(password)
        said = said_by(parse, url)
        assert said, url
        shown = f"{said} {hide_secrets(url)} {hide_secrets([url, {'address': url}])}".lower()
        assert "xq7" not in shown, (url, shown)
        assert "zk9" not in shown, (url, shown)


@pytest.mark.parametrize("endpoint", ["redis://:Xq7", "redis://:Xq7@h:1", ":Xq7@h:1", "h:1,password=Xq7"])
def test_refused_endpoint_shows_no_password(endpoint):
    """The byte-level client takes no URLs."""
    with pytest.raises(ValueError, match="endpoint") as refused:
        KvorumClient([endpoint])
    assert "Xq7" not in str(refused.value)


def test_token_in_the_place_of_a_name_is_not_shown():
    """As an option, and as the name of its file."""
    token = "kvorum_" + "Xq7" * 14
    for url in (token, f"kvorum://a?{token}", f"kvorum://a?timeout={token}"):
        assert "Xq7" not in said_by(connect_async, url) != ""
    with pytest.raises(PermissionDeniedError, match="cannot read") as refused:
        Token(file=token).check()
    assert "Xq7" not in f"{refused.value} {Token(file=token)!r}"


def test_settings_keep_what_is_no_secret():
    """A refusal has to show what was wrong."""
    setting = {"hosts": [("a", 1), "redis://:pw@b/0"], "PASSWORD": "pw", "token_file": "/run/a@1/token"}
    shown = {"hosts": [("a", 1), "redis://***@b/0"], "PASSWORD": "***", "token_file": "/run/a@1/token"}
    assert hide_secrets(setting) == repr(shown)
    for url, option in itertools.product(["kvorum://a:1,b/me@x", "file:./a@b"], ["timeout=soon", "values"]):
        assert hide_secrets(f"{url}?{option}") == f"{url}?{option}"


def test_back_end_that_opens_later_tells_of_a_wrong_url_at_once(caplog):
    """It is not refused, because tests that replace the database need no valid URL."""
    Connection("redis://:Xq7@h/0", pinned=False)
    assert "will fail at its first call: this is a URL of Redis" in caplog.text
    assert "Xq7" not in caplog.text


@pytest.mark.parametrize("query", ["values=json&values=cbor", "values=str&timeout=5&%76alues=str"])
def test_repeated_option_is_refused(query):
    """Neither of the two wins."""
    with pytest.raises(ValueError, match="values stands twice"):
        parse(f"kvorum://a/app?{query}")
