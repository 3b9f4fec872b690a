"""What `kvorum member rebuild` advises at its end."""

import pytest
from typer.testing import CliRunner

from kvorum.admin.client import AdminError
from kvorum.cli.commands import app
from kvorum.cli.target import Target
from tests.unit.status.pages import POD, page


class Admin:
    """The rebuild is done at once."""

    answered_by = "db1:80"

    def __init__(self, status):
        self._status = status

    def post(self, _path, arguments):
        return arguments | {"phase": "done", "received_bytes": 0, "is_ready": True, "is_damaged": False}

    def get(self, _path):
        if self._status is None:
            text = "no node answers over HTTP"
            raise AdminError(text)
        return self._status


@pytest.mark.parametrize(
    ("status", "https", "ending"),
    [
        (page(1), None, "`kvorum --ca-file ca.crt verify --endpoints ENDPOINT` on the machine of node 1"),
        (page(1), "db1:80", "verify --endpoints ENDPOINT --http-endpoints db1:80` on the machine of node 1"),
        (page(1, kubernetes=POD), None, "-1 -c kvorum -- kvorum verify`"),
        (None, None, "`kvorum --ca-file ca.crt verify` on the machine of node 2"),
    ],
)
def test_advised_verify_works_as_it_is_printed(status, https, ending, monkeypatch):
    """It asks the node that has answered."""
    monkeypatch.setattr(Target, "admin", lambda *_: Admin(status))
    options = ["--http-endpoints", https] if https else []

    done = CliRunner().invoke(app, ["member", "rebuild", "2", *options], env={"KVORUM_TLS__CA_FILE": "ca.crt"})

    endpoint = page()["members"][1]["client_endpoint"]
    assert done.stdout.endswith(ending.replace("ENDPOINT", endpoint) + "\n")
