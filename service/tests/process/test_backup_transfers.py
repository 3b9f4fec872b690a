"""Backups cross slow and broken links, and reach stores with special rules. SeaweedFS stands behind a proxy."""

# ruff: noqa: T201 - the figures of a large run

from __future__ import annotations

import collections
import hashlib
import json
import os
import random
import shutil
import signal
import socket
import sys
import threading
import time
from types import SimpleNamespace

import obstore
import pytest

import kvorum as library
from kvorum.backup import buckets
from kvorum.backup.folders import PlaceError
from kvorum.backup.places import locate
from kvorum.backup.store_settings import store_settings
from kvorum.observe import admin
from kvorum.testing import Certificates, LocalCluster, Process
from kvorum.testing.process import wait_for
from tests.support.bad_link import Proxy, Relay, Weather
from tests.support.fork_server import kvorum_with, run
from tests.support.object_store import BUCKET, Weed

pytestmark = pytest.mark.needs("weed")

MB = 1 << 20
CONTENT = random.Random(0).randbytes(2 * MB)


@pytest.fixture(scope="module")
def weed(tmp_path_factory):
    server = Weed(tmp_path_factory.mktemp("weed"))
    try:
        server.serve()
        obstore.put(server.store, "given/one", CONTENT)
        yield server
    finally:
        server.kill()


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    monkeypatch.setattr(buckets, "PAUSE_S_MAX", 0.01)


def bucket(variables, prefix="given"):
    return locate(f"s3://{BUCKET}/{prefix}/", environment=variables)[0]


def pieces(content=CONTENT):
    return (content[at : at + 100_000] for at in range(0, len(content), 100_000))


def stored(weed, name):
    return bytes(obstore.get(weed.store, name).bytes())


def kind_of(request):
    return request.command, tuple(sorted(each.partition("=")[0] for each in request.path.partition("?")[2].split("&")))


@pytest.mark.extended
@pytest.mark.timeout(3600)
def test_backup_is_saved_and_restored_through_a_bad_link(weed, tmp_path):
    """
    A node's backup crosses a link that is throttled, breaks, and answers 503 in the middle of each direction.

    KVORUM_TEST_BACKUP_MB sets the size. From 1000 on, each outage lasts a minute.
    """
    size = int(os.environ.get("KVORUM_TEST_BACKUP_MB", "40"))
    weather, chance, prefix = Weather(40 * MB, 37 * MB), random.Random(1), f"s3://{BUCKET}/weather/"
    program = kvorum_with("kvorum.backup.buckets", **({} if size >= 1000 else {"PAUSE_S_MAX": 0.2}))

    def across(*arguments):
        weather.plan_outage(size * MB // 2, 60 if size >= 1000 else 2)
        command = [*program, "snapshot", *map(str, arguments), "-o", "json"]
        began = time.monotonic()
        done = run(command, env=os.environ | proxy.variables)
        assert done.returncode == 0, done.stderr
        assert (weather.breaks > 1, weather.refusals > 0) == (True, True)
        print(
            f"{arguments[0]}: {time.monotonic() - began:.0f} s, {weather.breaks} breaks, {weather.refusals} times 503"
        )
        return json.loads(done.stdout)

    def hash_of_values(cluster):
        digest = hashlib.sha256()
        with library.connect(cluster.url + "?values=bytes") as db:
            for number in range(size):
                digest.update(db.get(number))
        return digest.hexdigest()

    with Proxy(weed, weather.relay) as proxy:
        with LocalCluster(tmp_path / "old", size=1) as old:
            old.start()
            old.leader()
            with library.connect(old.url + "?values=bytes") as db:
                for number in range(size):
                    db.set(number, chance.randbytes(MB))
            saved, wanted = across("save", prefix, "--url", old.url), hash_of_values(old)
        shutil.rmtree(tmp_path / "old")
        assert saved["file_bytes"] > size * MB
        with LocalCluster(tmp_path / "new", size=1) as new:
            assert across("restore", prefix, *new.nodes[0].arguments[:6])["rows"] == saved["rows"]
            new.start()
            new.leader()
            assert hash_of_values(new) == wanted
    print(f"{saved['file_bytes']:,} bytes; the values have the SHA-256 {wanted} before and after")


def test_download_goes_on_as_long_as_it_makes_progress(weed, monkeypatch):
    """Each connection brings one piece, and the clock passes all patience with each."""
    now, given = [0.0], []

    class Breaks(Relay):
        def moves(self, size):
            given.append(self)
            return given.count(self) == 1

        def reset(self):
            self.close_connection = True  # without a reset, which might overtake the piece

    monkeypatch.setattr(buckets, "time", SimpleNamespace(monotonic=lambda: now[0], sleep=time.sleep))
    content = b""
    with Proxy(weed, Breaks) as proxy:
        for piece in bucket(proxy.variables).read("one"):
            content += piece
            now[0] += 2 * buckets.PATIENCE_S
    assert (content == CONTENT, len(set(given))) == (True, 32)


def test_download_does_not_go_on_in_another_object(weed):
    """The object is replaced at the break."""
    obstore.put(weed.store, "given/two", CONTENT)

    class Replaces(Relay):
        moved = 0

        def moves(self, size):
            self.moved += size
            if self.moved > MB:
                obstore.put(weed.store, "given/two", CONTENT[::-1])
            return self.moved <= MB

    with Proxy(weed, Replaces) as proxy, pytest.raises(PlaceError, match="replaced while it was read"):
        list(bucket(proxy.variables).read("two"))


def test_upload_may_take_longer_than_a_download_may_be_silent(weed, monkeypatch):
    """And no part is sent twice."""
    monkeypatch.setattr(buckets, "SILENCE_S", 0.5)
    weather = Weather(MB, 1000 * MB)
    with Proxy(weed, weather.relay) as proxy:
        bucket(proxy.variables, "slow").write("one", pieces(), replace=False)
    assert (stored(weed, "slow/one") == CONTENT, weather.moved < 1.1 * len(CONTENT)) == (True, True)


def test_piece_of_an_archive_may_take_longer_too(weed, monkeypatch):
    """Or an archiver behind a slow link would send its first full piece for ever."""
    monkeypatch.setattr(buckets, "SILENCE_S", 0.2)
    monkeypatch.setattr(buckets, "PATIENCE_S", 20)
    with Proxy(weed, Weather(2 * MB, 1000 * MB).relay) as proxy:
        bucket(proxy.variables, "slow").put("piece", CONTENT[:MB])
    assert stored(weed, "slow/piece") == CONTENT[:MB]


def test_node_waits_for_a_save_as_long_as_the_save_waits_for_its_parts():
    """Meanwhile the save reads nothing."""
    assert admin.DOWNLOAD_STALL_S >= buckets.PART_S
    assert admin.DOWNLOAD_BYTES_PER_S * buckets.PART_S <= 2 * buckets.PART_BYTES


@pytest.mark.parametrize("fault", ["503", "429", "answer lost", "answer cut"])
def test_every_request_outlasts_failures(fault, weed):
    """Each kind of request fails many times in a row, or is carried out and its answer is lost."""
    seen = collections.Counter()

    class Fails(Relay):
        def fails(self, how, times):
            if fault == how:
                seen[kind_of(self)] += 1
            return fault == how and seen[kind_of(self)] <= times

        def refusal(self):
            return int(fault) if self.fails("503", 20) or self.fails("429", 20) else None

        def answered(self):
            return not self.fails("answer lost", 2)

        def moves(self, size):
            return self.command == "PUT" or not self.fails("answer cut", 2)

    with Proxy(weed, Fails) as proxy:
        folder = bucket(proxy.variables, fault.replace(" ", "-"))
        folder.write("one", pieces(), replace=False)
        assert (folder.sizes(), b"".join(folder.read("one")) == CONTENT) == ({"one": len(CONTENT)}, True)
        folder.delete("one")
        assert folder.size("one") is None


def test_store_that_stays_down_is_given_up(weed, monkeypatch):
    """One that was never reached, without the long patience."""

    class Down(Relay):
        def refusal(self):
            return 503

    monkeypatch.setattr(buckets, "UNREACHED_S", 0.05)
    monkeypatch.setattr(buckets, "PATIENCE_S", 1e6)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        with pytest.raises(PlaceError, match="Connection refused"):
            bucket(weed.variables | {"AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{deaf.getsockname()[1]}"}).sizes()
    monkeypatch.setattr(buckets, "PATIENCE_S", 0.05)
    with Proxy(weed, Down) as proxy:
        folder = bucket(proxy.variables)
        for call in (folder.sizes, lambda: list(folder.read("one")), lambda: folder.write("x", pieces(), replace=True)):
            with pytest.raises(PlaceError, match="the proxy refuses"):
                call()


@pytest.mark.extended
def test_save_that_waits_for_the_store_takes_a_signal(weed, tmp_path, monkeypatch):
    """It ends long before its patience does, and leaves no object."""
    library.connect(f"file:{tmp_path}/db").close()
    waits = threading.Event()

    class Busy(Relay):
        def refusal(self):
            if self.command != "PUT":
                return None
            waits.set()
            return 503

    with Proxy(weed, Busy) as proxy:
        for name, value in proxy.variables.items():
            monkeypatch.setenv(name, value)
        flags = [f"s3://{BUCKET}/signal/", "--from-directory", f"{tmp_path}/db/node_0"]
        save = Process([sys.executable, "-m", "kvorum", "snapshot", "save"], flags, tmp_path / "save.out")
        save.start()
        try:
            wait_for(waits.is_set, "a part", [save])
            save.signal(signal.SIGTERM)
            assert save.wait(60) == 130, save.text
        finally:
            save.kill()
    assert weed.names("signal/") == []


@pytest.mark.extended
@pytest.mark.parametrize("parts", [1, 5])
def test_bucket_with_object_lock_gets_checksums(parts, weed, monkeypatch):
    """Also if the refusal comes while the stream goes on."""
    monkeypatch.setattr(buckets, "PART_BYTES", 5 * MB)
    content = random.Random(parts).randbytes(parts * 5 * MB - 1)

    class Locked(Relay):
        def refusal(self):
            return 400 if self.command == "PUT" and "x-amz-checksum-sha256" not in self.headers else None

    with Proxy(weed, Locked) as proxy:
        bucket(proxy.variables, "locked").write(str(parts), pieces(content), replace=False)
    assert stored(weed, f"locked/{parts}") == content


def test_store_without_checksums_or_bulk_delete_that_hides_missing_objects(weed):
    """The last is what Ceph does for an account that may list only a prefix."""

    class Plain(Relay):
        def refusal(self):
            if "?delete" in self.path or any(name.startswith("x-amz-checksum") for name in self.headers):
                return 501
            return 403 if self.command == "HEAD" and not weed.names("plain/") else None

    with Proxy(weed, Plain) as proxy:
        folder = bucket(proxy.variables, "plain")
        folder.write("one", pieces(), replace=False)
        assert weed.names("plain/") == ["one"]
        folder.delete("one")
    assert weed.names("plain/") == []


@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "SSL_CERT_FILE"])
def test_private_ca_is_trusted_if_it_is_named(variable, weed, tmp_path, monkeypatch):
    """Otherwise the error says how to name it."""
    monkeypatch.setattr(buckets, "UNREACHED_S", 0.05)
    certificates = Certificates(tmp_path)
    with Proxy(weed, certificates=certificates) as proxy:
        with pytest.raises(PlaceError, match="certificate is refused.*AWS_CA_BUNDLE"):
            bucket(proxy.variables).sizes()
        folder = bucket(proxy.variables | {variable: certificates.ca}, variable)
        folder.write("one", pieces(), replace=False)
        assert b"".join(folder.read("one")) == CONTENT


def test_variables_count_although_the_process_lacks_them(weed):
    """As for a node that has them in files: those of the library, and those of a proxy."""
    seen = []

    class Notes(Relay):
        def refusal(self):
            seen.append(self.headers.get("x-amz-request-payer"))

    with Proxy(weed, Notes) as proxy:
        variables = weed.variables | {"AWS_REQUEST_PAYER": "true\n", "AWS_PROFILE": "x", "http_proxy": proxy.endpoint}
        assert bucket(variables).size("one") == len(CONTENT)
        assert bucket(variables | {"NO_PROXY": "127.0.0.1"}).size("one") == len(CONTENT)
    assert seen == ["requester"]


@pytest.mark.parametrize(
    ("url", "variables", "passed"),
    [
        ("s3://b/", {"AWS_SSE_CUSTOMER_KEY_BASE64": "x", "AWS_BUCKET": "y", "AWS_ALLOW_INVALID_CERTIFICATES": "y"}, 1),
        ("az://b/", {"AZURE_STORAGE_AUTHORITY_HOST": "x", "AZURE_FEDERATED_TOKEN_FILE": "x", "AZURE_OTHER": "y"}, 2),
        ("gs://b/", {"GOOGLE_BEARER_TOKEN": "x", "GOOGLE_CLOUD_PROJECT": "y", "AWS_S3_EXPRESS": "y"}, 1),
    ],
)
def test_all_settings_of_the_library_are_passed_on_and_no_others(url, variables, passed, weed):
    """No request is made."""
    local = weed.variables | dict.fromkeys(("AZURE_ENDPOINT", "GOOGLE_BASE_URL"), weed.endpoint)
    local |= {"AZURE_STORAGE_ACCOUNT_NAME": "account", "AZURE_STORAGE_ACCOUNT_KEY": "a2V5"}
    values = list(store_settings(url, local | variables, cloud_credentials=True)[0].values())
    assert (values.count("x"), values.count("y")) == (passed, 0)
