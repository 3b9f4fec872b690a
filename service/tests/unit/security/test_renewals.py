"""A node tries a certificate before it uses it."""

from datetime import UTC, datetime, timedelta

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from structlog.testing import CapturingLogger

from kvorum.security import certificates
from kvorum.security.certificates import Credentials, Files
from tests.support.waiting import eventually

HOST, DAY = "node.example", 86400
ROOT, OTHER = trustme.CA(), trustme.CA()
INTERMEDIATE = ROOT.create_child_ca()
FOR_NOBODY = {
    "serverAuth": {"usages": [Usage.CLIENT_AUTH]},
    "has expired": {"seconds": (-2 * DAY, -DAY)},
    "not yet valid": {"seconds": (DAY, 2 * DAY)},
}
NOT_FOR_PEERS = {
    "clientAuth": {"usages": [Usage.SERVER_AUTH]},
    "intermediate": {"by": INTERMEDIATE},
    "not signed by a CA": {"by": OTHER},
    "not valid for node.example": {"name": "other.example"},
    "can't call this one": {"name": "*.example"},  # too wide for OpenSSL
}
BAD = FOR_NOBODY | NOT_FOR_PEERS


def issue(files, *, by=ROOT, name=HOST, usages=(Usage.SERVER_AUTH, Usage.CLIENT_AUTH), seconds=(-DAY, DAY)):
    """Write a certificate without its chain, and its key."""
    key, pem = ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM
    issuer = x509.load_pem_x509_certificate(by.cert_pem.bytes()).subject
    dates = [datetime.now(UTC) + timedelta(seconds=each) for each in seconds]
    made = (
        x509.CertificateBuilder(issuer, x509.Name.from_rfc4514_string("CN=node"), key.public_key(), 1, *dates)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .sign(serialization.load_pem_private_key(by.private_key_pem.bytes(), None), hashes.SHA256())
    )
    files.key.write_bytes(key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    files.certificate.write_bytes(made.public_bytes(pem))


def trust(files, *authorities):
    """Write the file of CAs."""
    files.authority.write_bytes(b"".join(each.cert_pem.bytes() for each in authorities))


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
def test_half_written_file_waits_for_its_rest(files, part, length):
    """Whichever file it is."""
    node, path = Credentials(files, HOST, for_peers=True), getattr(files, part)
    whole = path.read_bytes()
    path.write_bytes(whole[:length])
    assert (takes(node, always=False), node.is_bad) == (False, True)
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
