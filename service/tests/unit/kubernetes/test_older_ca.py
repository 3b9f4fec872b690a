"""Every caller of the Kubernetes API or its issuer accepts the CA of an older cluster, and verifies chain and name."""

import datetime as dt
import ipaddress
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import ModuleType

import pytest
import trustme
import urllib3
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from kubernetes.config import incluster_config

from kvorum.kubernetes import client, keys
from tests.support.waiting import PATIENCE_S

PREFLIGHT = Path(__file__).parents[4] / "helm/kvorum/preflight.py"
KEYS = ["a key"]


def certificate(name, key, ca_key, extension):
    """Has neither keyUsage nor key identifiers."""
    now, day = dt.datetime.now(dt.UTC), dt.timedelta(days=1)
    issuer, subject = (x509.Name.from_rfc4514_string(f"CN={each}") for each in ("ca", name))
    builder = x509.CertificateBuilder(issuer, subject, key.public_key(), 1 + len(name), now - day, now + day)
    return builder.add_extension(extension, critical=False).sign(ca_key, hashes.SHA256()).public_bytes(Encoding.PEM)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.authorization = self.headers["Authorization"]
        body = json.dumps({"keys": KEYS}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class OlderCluster(HTTPServer):
    """An API server on loopback, and the three callers."""

    def __init__(self, folder):
        super().__init__(("127.0.0.1", 0), Handler)
        self.folder, self.url = folder, f"https://127.0.0.1:{self.server_port}"
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.socket = self.context.wrap_socket(self.socket, server_side=True)
        self.client = client.Client("data")
        (folder / "token").write_text("token")
        self.replace_ca()

    def replace_ca(self, *, address="127.0.0.1", ca_file="ca.crt"):
        ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
        (self.folder / ca_file).write_bytes(certificate("ca", ca_key, ca_key, x509.BasicConstraints(True, None)))
        names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
        private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (self.folder / "api.pem").write_bytes(certificate("api", key, ca_key, names) + private)
        self.context.load_cert_chain(self.folder / "api.pem")

    def node(self):
        answer = self.client._answer(lambda: self.client._request("GET", "/"))
        return answer.text if isinstance(answer, client.Failure) else answer["keys"]

    def issuer(self):
        return keys._read_source(self.url)

    def hook(self):
        hook = ModuleType("preflight")
        exec(PREFLIGHT.read_text(), vars(hook))  # an import would leave byte code in the chart
        hook.ACCOUNT = self.folder
        return hook.get("/")["keys"]

    def ask(self, caller):
        try:
            return getattr(self, caller)()
        except OSError as error:
            return str(error)


def strict(make):
    """Gives every Python the default of 3.13."""

    def made(*arguments, **options):
        context = make(*arguments, **options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    return made


@pytest.fixture
def older(tmp_path, monkeypatch):
    for name in ("create_default_context", "_create_default_https_context"):
        monkeypatch.setattr(ssl, name, strict(getattr(ssl, name)))
    monkeypatch.setattr(urllib3.connection, "create_urllib3_context", strict(urllib3.util.create_urllib3_context))
    for module, name in ((client, "CONNECT_S"), (client, "READ_S"), (keys, "READ_S")):
        monkeypatch.setattr(module, name, PATIENCE_S)
    monkeypatch.setattr(incluster_config, "SERVICE_TOKEN_FILENAME", str(tmp_path / "token"))
    monkeypatch.setattr(incluster_config, "SERVICE_CERT_FILENAME", str(tmp_path / "ca.crt"))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.setenv(name, "*")
    with OlderCluster(tmp_path) as cluster:
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(cluster.server_port))
        threading.Thread(target=cluster.serve_forever, args=(0.01,)).start()
        yield cluster
        cluster.shutdown()


every_caller = pytest.mark.parametrize("caller", ["node", "issuer", "hook"])


@every_caller
def test_older_ca_is_accepted(older, caller):
    """As kubectl accepts it."""
    assert older.ask(caller) == KEYS


@every_caller
def test_certificate_of_another_ca_is_refused(older, caller):
    """Even if that CA has the same name."""
    older.replace_ca(ca_file="unknown.crt")
    assert "CERTIFICATE_VERIFY_FAILED" in older.ask(caller)


@every_caller
def test_certificate_for_another_name_is_refused(older, caller):
    """Although the right CA has signed it."""
    older.replace_ca(address="127.0.0.2")
    assert "not valid for '127.0.0.1'" in older.ask(caller)


@pytest.mark.parametrize("caller", ["node", "hook"])
def test_system_ca_cannot_vouch_for_the_api_server(older, caller, monkeypatch):
    """Only the cluster's CA counts."""
    older.replace_ca(ca_file="system.crt")
    (older.folder / "ca.crt").write_bytes(trustme.CA().cert_pem.bytes())
    monkeypatch.setenv("SSL_CERT_FILE", str(older.folder / "system.crt"))
    assert "CERTIFICATE_VERIFY_FAILED" in older.ask(caller)


def test_node_follows_a_replaced_ca(older):
    """One call may fail: without key identifiers, OpenSSL cannot tell two CAs of one name apart."""
    assert older.node() == KEYS
    older.replace_ca()
    older.node()
    assert older.node() == KEYS


def test_node_verifies_an_address_that_urllib3_does_not_pass_on(older, monkeypatch):
    """Version 1 of urllib3 wraps the socket of an IP address without a name."""
    monkeypatch.setattr(urllib3.util.ssl_, "_ssl_wrap_socket_impl", lambda sock, context, *_: context.wrap_socket(sock))
    assert older.node() == KEYS

    older.replace_ca(address="127.0.0.2")
    older.client = client.Client("data")
    assert "not valid for '127.0.0.1'" in older.node()


def test_node_sends_a_token_that_the_package_overlooks(older):
    """Version 36.0.0 of kubernetes stores the token under one name, and looks for it under another."""
    older.client._connect()
    configuration = older.client._client.configuration
    configuration.api_key, configuration.auth_settings = {"authorization": "Bearer mine"}, dict
    configuration.refresh_api_key_hook = None
    vars(configuration).pop("get_api_key_with_prefix", None)  # the hook of kubernetes 12

    assert older.node() == KEYS
    assert older.authorization == "Bearer mine"
