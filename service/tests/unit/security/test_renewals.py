"""A node tries a certificate before it uses it."""

import os
import threading
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from structlog.testing import CapturingLogger
from typer.testing import CliRunner

from kvorum.cli.commands import app
from kvorum.core.errors import StartupError
from kvorum.security import _pipes, certificates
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


@pytest.mark.parametrize(
    ("held", "for_peers", "is_taken", "is_named"),
    [
        (None, False, True, True),
        (OTHER, False, True, True),
        (OTHER, True, False, True),
        (INTERMEDIATE, True, True, False),
    ],
)
def test_lost_intermediate_is_refused_only_for_peers(files, logged, held, for_peers, is_taken, is_named):
    """As when a hook copies cert.pem in place of fullchain.pem. Clients may hold the intermediate CA."""
    issue(files, by=INTERMEDIATE)
    INTERMEDIATE.cert_pem.write_to_path(files.certificate, append=True)
    trust(files, held or ROOT)
    node = Credentials(files if held else files._replace(authority=None), HOST, for_peers=for_peers)
    issue(files, by=INTERMEDIATE)
    assert (takes(node), node.is_bad, "lacks the intermediate" in str(logged)) == (is_taken, not is_taken, is_named)


def expired_intermediate():
    good = x509.load_pem_x509_certificate(INTERMEDIATE.cert_pem.bytes())
    dates = [datetime.now(UTC) - timedelta(days=days) for days in (2, 1)]
    draft = x509.CertificateBuilder(good.issuer, good.subject, good.public_key(), 1, *dates, [*good.extensions])
    key = serialization.load_pem_private_key(ROOT.private_key_pem.bytes(), None)
    return draft.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def test_expired_chain_is_refused_only_for_peers(files):
    """Clients may hold a newer certificate of the same CA."""
    without_ca, with_ca = Credentials(files._replace(authority=None)), Credentials(files)
    member = Credentials(files, HOST, for_peers=True)
    issue(files, by=INTERMEDIATE)
    files.certificate.write_bytes(files.certificate.read_bytes() + expired_intermediate())
    assert (takes(without_ca), takes(with_ca), takes(member)) == (True, True, False)
    assert "clients need another chain" in without_ca.warnings[0]


def test_expired_ca_that_is_not_needed_does_no_harm(files, logged):
    """As after a change of the CA."""
    files.authority.write_bytes(expired_intermediate() + ROOT.cert_pem.bytes())
    node = Credentials(files, HOST, for_peers=True)
    assert (takes(node, always=False), node.is_bad, logged) == (False, False, [])


@pytest.mark.slow
async def test_certificate_that_expires_in_use_is_reported_once(files, logged):
    """Although no file changes."""
    issue(files, seconds=(-DAY, 2))
    node = Credentials(files)
    node.warn()
    await eventually(lambda: node.refresh() or node.is_bad)
    node.refresh()
    assert ["has expired" in line.kwargs["reason"] for line in logged] == [True]
    issue(files)
    assert (takes(node, always=False), node.is_bad) == (True, False)


@pytest.mark.parametrize("part", Files._fields)
def test_pipe_serves_every_reading(files, part):
    """Its writer comes only once. A start reads twice, and SIGHUP reads again."""
    path = getattr(files, part)
    data = path.read_bytes()
    path.unlink()
    os.mkfifo(path)
    threading.Thread(target=path.write_bytes, args=[data], daemon=True).start()
    Credentials(files)
    node = Credentials(files, HOST, for_peers=True)
    assert (takes(node, always=False), takes(node), node.is_bad) == (False, True, False)


def test_writer_of_a_key_may_leave_its_pipe_open(files, monkeypatch):
    """As a supervisor does that sends the key to the node's standard input."""
    monkeypatch.setattr(_pipes, "_CLOSE_WAIT_MS", 0)
    key = files.key.read_bytes()
    files.key.unlink()
    os.mkfifo(files.key)
    with files.key.open("r+b", buffering=0) as pipe:
        pipe.write(key)
        node = Credentials(files)
        assert (takes(node), node.is_bad) == (True, False)


@pytest.mark.parametrize("part", Files._fields)
@pytest.mark.parametrize(
    ("spoil", "words"),
    [
        (lambda text: text.rstrip() + text, "lacks a line break"),
        (lambda text: text.replace("\n", "\\n"), "lacks a line break"),
        (lambda text: "  " + text.replace("\n", "\n  "), "has indented lines"),
        (lambda text: text[:50] + text[70:], "holds a"),
    ],
)
def test_only_the_malformed_file_is_named(files, part, spoil, words):
    """Joined with cat, copied from JSON or YAML, or with a gap."""
    path = getattr(files, part)
    path.write_text(spoil(path.read_text()))
    with pytest.raises(StartupError, match=words) as refusal:
        Credentials(files)
    assert [each for each in files if str(each) in str(refusal.value)] == [path]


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
