"""Settings as people save them, and as they were written for release 0.1."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.config.load import Flags, load_settings
from kvorum.config.text import read_secret
from kvorum.core.errors import StartupError

FILE = '# für Ana\n[deployment]\nreplica_endpoints = ["a:9090"]\n[database]\nbase_path = "./größe"\n'


@pytest.fixture(autouse=True)
def _elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))


def load(content="", **environment):
    file = Path("kvorum.toml")
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    return load_settings(config_file=file, environment=environment, flags=Flags())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_file_means_the_same_from_any_editor(encoding, newline):
    """Windows writes byte order marks, and PowerShell UTF-16."""
    assert load(FILE.replace("\n", newline).encode(encoding)) == load(FILE)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (FILE.encode("cp1252"), r"line 1 is not UTF-8 \(byte 0xfc\); save it as UTF-8"),
        ("[database]\nbase_path = “data”", r"line 2.*base_path = \\u201cdata"),
        ('[database]\nbase_path\xa0= "data"', r"line 2.*base_path\\xa0="),
    ],
)
def test_file_that_cannot_be_read_shows_the_cause(content, cause):
    """An editor shows nothing wrong in these."""
    with pytest.raises(StartupError, match=cause):
        load(content)


@pytest.mark.parametrize(
    "form", ["{} ", " {}\r", '"{}"', "'{}'\r\n", "{} # staging", '"{}"  # it\'s "new"', "\ufeff{}"]
)
def test_variables_mean_the_same_from_any_file(form):
    """`docker --env-file` and Kubernetes pass on what a shell would drop."""
    said = {
        "KVORUM_DATABASE__BASE_PATH": "./my data#1",
        "KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS": "a:9090,[::1]:9091",
        "KVORUM_DEPLOYMENT__INSTANCE_ID": "1",
        "KVORUM_LOGGING__LOG_LEVEL": "debug",
        "KVORUM_QUOTA__VOLUME_SHARE": "0.5",
        "KVORUM_READS__ALLOW_STALE_READS": "no",
        "THRIFT_PORT": "9091",
    }
    settings, warnings = load(**{name: form.format(value) for name, value in said.items()})

    assert (settings, warnings) == load(**said)
    assert (settings.data_directory, settings.quota.volume_share) == (Path("my data#1/node_1"), 0.5)


def test_variable_that_holds_the_next_one_is_refused():
    """That comes of lines that end in CR alone, and is no name of a directory."""
    with pytest.raises(StartupError, match="holds the next line too"):
        load(KVORUM_DATABASE__BASE_PATH="data\rKVORUM_HTTP__PORT=80")


@pytest.mark.parametrize("text", ['["a:9090", "b:9090"]', '"a:9090","b:9090"', "a:9090, b:9090,"])
def test_list_in_a_variable_may_look_as_in_the_file(text):
    """Brackets and quotes are no part of a host."""
    settings, _ = load(KVORUM_DEPLOYMENT__REPLICA_ENDPOINTS=text, KVORUM_DEPLOYMENT__INSTANCE_ID="0")
    assert settings.client_endpoints == ("a:9090", "b:9090")


@pytest.mark.parametrize(("said", "meant"), [("~/data", "home/data"), ('"data"', "data"), ("data ", "data")])
def test_directory_that_an_earlier_release_made_stays_in_use(said, meant, tmp_path):
    """It took the text as it is. Without such a directory, the text means what it seems to."""
    assert load(KVORUM_DATABASE__BASE_PATH=said)[0].data_directory.absolute() == tmp_path / meant / "node_0"
    Path(said).mkdir(parents=True)
    assert load(KVORUM_DATABASE__BASE_PATH=said)[0].data_directory == Path(said, "node_0")


@pytest.mark.parametrize(
    "path", ["$DATA/kvorum", "/srv/${APP}", "$(ROOT)/data", "%DATA%/x", "data ", " /data", "~nobody-here/data"]
)
def test_path_that_no_shell_has_expanded_is_refused(path, tmp_path):
    """The data would go below the working directory. A directory of that name may hold it already."""
    path = path.replace("/srv", str(tmp_path))
    content, flags = f'[database]\nbase_path = "{path}"', Flags(db_path=Path(path))
    with pytest.raises(StartupError, match=r"base_path .* create the directory first"):
        load(content)
    with pytest.raises(StartupError, match="--db-path"):
        load_settings(config_file=None, environment={}, flags=flags)

    Path(path).mkdir(parents=True)
    assert load(content)[0].data_directory == Path(path, "node_0")
    assert load_settings(config_file=None, environment={}, flags=flags)[0].data_directory == Path(path)


def test_other_values_of_the_first_release_work():
    """Any word for false, the name of the one engine that it had, and nodes behind one load balancer."""
    assert load(KVORUM_HTTP__ADMIN="off")[0].http.admin == "nobody"
    settings, (warning,) = load('[deployment]\ninstance_id = 0\nreplica_endpoints = ["lb:9290", "lb:8290"]')
    assert settings.http_port == 8290
    assert "the HTTP port of node 0" in warning


def test_path_in_a_directory_that_looks_like_a_comment_is_kept():
    """Also that of a file which is not there yet. A real comment after it is dropped."""
    Path("team #2").mkdir()
    Path("team").mkdir()
    settings, _ = load(
        KVORUM_DATABASE__BASE_PATH="team #2/new/data",
        KVORUM_TLS__CERT_FILE="team #2/cert.pem",
        KVORUM_TLS__KEY_FILE="team/key.pem # from a/b",
    )

    assert settings.database.base_path == "team #2/new/data"
    assert (settings.tls.cert_file, settings.tls.key_file) == ("team #2/cert.pem", "team/key.pem")


@pytest.mark.parametrize(
    ("entry", "advice"),
    [("a:1,b:2", "quotes of its own"), ("a:1 b:2", "quotes of its own"), ("fe80::1:9090", "IPv6 address")],
)
def test_entry_with_several_colons_gets_the_advice_that_fits(entry, advice):
    """Two endpoints in one pair of quotes are no IPv6 address."""
    with pytest.raises(StartupError, match=advice):
        load(f'[deployment]\nreplica_endpoints = ["{entry}"]')


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_secret_is_read_as_its_files_were_saved(encoding, tmp_path):
    """A binary file beside the variables does no harm, nor does the folder that Kubernetes adds."""
    (tmp_path / "AWS_ACCESS_KEY_ID").write_text("key\r\n", encoding)
    (tmp_path / "keystore").write_bytes(b"\xfe\xed\xfe\xed\x00")
    (tmp_path / "..data").mkdir()

    assert read_secret(tmp_path)["AWS_ACCESS_KEY_ID"] == "key"
