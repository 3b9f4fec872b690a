"""A node tries a certificate before it uses it."""

import pytest
from cryptography.hazmat.primitives import serialization
from structlog.testing import CapturingLogger
from typer.testing import CliRunner

from kvorum.cli.commands import app
from kvorum.core.errors import StartupError
from kvorum.security import certificates
from kvorum.security.certificates import Credentials, Files
from tests.support.renewals import BAD, DAY, FOR_NOBODY, HOST, INTERMEDIATE, NOT_FOR_PEERS, OTHER, ROOT, issue, trust
from tests.support.waiting import eventually


def takes(credentials, *, always=True):
    """Whether a reload changes what the node shows."""
    former = credentials.accepting
    credentials.refresh(always=always)
    return credentials.accepting is not former


@pytest.fixture
def files(tmp_path):
    """Good ones."""
    made = Files(tmp_path / "tls.crt", tmp_path / "tls.key", tmp_path / "ca.crt")
    issue(made)
    trust(made, ROOT)
    return made


@pytest.fixture
def logged(monkeypatch):
    """The lines of the log."""
    monkeypatch.setattr(certificates, "log", CapturingLogger())
    return certificates.log.calls


@pytest.mark.parametrize("words", BAD)
def test_bad_renewal_is_refused_once_and_named_at_a_start(files, logged, words):
    """Good files are taken afterwards."""
    node = Credentials(files, HOST, for_peers=True)
    issue(files, **BAD[words])
    assert (takes(node), takes(node, always=False), node.is_bad, node.reload_failures) == (False, False, True, 1)
    (line,) = logged
    assert words in line.kwargs["reason"]

    started = Credentials(files, HOST, for_peers=True)
    assert (started.warnings, started.is_bad, takes(started, always=False)) == ([line.kwargs["reason"]], True, False)

    issue(files)
    for each in (node, started):
        assert (takes(each, always=False), each.is_bad, each.warnings) == (True, False, [])


@pytest.mark.parametrize("held", [ROOT, OTHER, None])
@pytest.mark.parametrize("words", BAD)
def test_certificate_that_only_clients_check(files, held, words):
    """Dates and usage count even without its CA. Names and CAs are the clients' business."""
    trust(files, held or ROOT)
    node = Credentials(files if held else files._replace(authority=None))
    assert node.warnings == []
    issue(files, **BAD[words])
    assert (takes(node), node.is_bad) == (words in NOT_FOR_PEERS, words in FOR_NOBODY)


def test_changes_that_clients_must_follow_are_logged(files, logged):
    """A name that is gone, and another CA."""
    node = Credentials(files)
    issue(files, by=OTHER, name="other.example")
    assert takes(node)
    assert logged[0].kwargs == {"names": [HOST]}
    assert "clients need its CA" in logged[1].args[0]


def test_lost_intermediate_is_found_without_the_ca(files):
    """As when a hook copies cert.pem in place of fullchain.pem."""
    issue(files, by=INTERMEDIATE)
    INTERMEDIATE.cert_pem.write_to_path(files.certificate, append=True)
    without_ca, with_ca = Credentials(files._replace(authority=None)), Credentials(files, HOST, for_peers=True)
    issue(files, by=INTERMEDIATE)
    trust(files, INTERMEDIATE)
    assert (takes(without_ca), takes(with_ca)) == (False, True)


def test_change_of_the_ca(files):
    """In the manual's steps, and back with all files at once. A step that comes too early waits."""
    node = Credentials(files, HOST, for_peers=True)
    trust(files, OTHER)
    assert not takes(node)
    for by, held in ((ROOT, [ROOT, OTHER]), (OTHER, [ROOT, OTHER]), (OTHER, [OTHER]), (ROOT, [ROOT])):
        issue(files, by=by)
        trust(files, *held)
        assert (takes(node), node.is_bad) == (True, False)


def test_node_that_holds_only_the_cas_of_its_peers_renews(files):
    """It still refuses a new kind of flaw."""
    trust(files, OTHER)
    node = Credentials(files, HOST, for_peers=True)
    issue(files)
    assert takes(node)
    issue(files, **BAD["clientAuth"])
    assert not takes(node)


@pytest.mark.parametrize("part", Files._fields)
@pytest.mark.parametrize("length", [0, 100])
def test_half_written_file_waits_for_its_rest(files, logged, part, length):
    """Whichever file it is."""
    node, path = Credentials(files, HOST, for_peers=True), getattr(files, part)
    whole = path.read_bytes()
    path.write_bytes(whole[:length])
    assert (takes(node, always=False), node.is_bad) == (False, True)
    assert f"{path} holds no complete" in logged[0].kwargs["reason"]
    path.write_bytes(whole)
    assert (takes(node, always=False), node.is_bad) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("former", "renewed", "stays_bad"),
    [({}, {"seconds": (2, DAY)}, False), ({"seconds": (-DAY, 2)}, BAD["clientAuth"], True)],
)
async def test_time_alone_ends_a_refusal(files, former, renewed, stays_bad):
    """The new certificate becomes valid. Or the former one expires, and the new one at least serves clients."""
    issue(files, **former)
    node = Credentials(files, HOST, for_peers=True)
    issue(files, **renewed)
    if not takes(node):
        await eventually(lambda: takes(node, always=False))
    assert node.is_bad == stays_bad


@pytest.mark.slow
def test_check_config_in_a_pod_tries_the_files_if_it_has_them(files, tmp_path):
    """The init container has none."""
    config = tmp_path / "kvorum.toml"
    config.write_text(
        '[discovery]\nmethod = "kubernetes"\n[tls]\npeers = "require"\n'
        f'cert_file = "{files.certificate}"\nkey_file = "{files.key}"\nca_file = "{files.authority}"\n'
    )
    pod = CliRunner(env={"POD_NAME": "kvorum-2", "POD_NAMESPACE": "data"})
    issue(files, **BAD["clientAuth"])
    mounted = pod.invoke(app, ["check-config", "--config", str(config)])
    files.certificate.unlink()
    unmounted = pod.invoke(app, ["check-config", "--config", str(config)])
    assert [(each.exit_code, "clientAuth" in each.output) for each in (mounted, unmounted)] == [(0, True), (0, False)]


def test_trial_without_a_name_leaves_the_check_of_peers_names_on(files):
    """Newer Pythons refuse a handshake without a name while that check is on."""
    node = Credentials(files)
    assert (node.warnings, node.dialling.check_hostname) == ([], True)


def test_key_with_a_password_is_named(files):
    """OpenSSL itself says only "PEM lib"."""
    key = serialization.load_pem_private_key(files.key.read_bytes(), None)
    password = serialization.BestAvailableEncryption(b"secret")
    files.key.write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, password))
    with pytest.raises(StartupError, match=r"tls\.key has a password"):
        Credentials(files)
