"""The directories that `kvorum.testing` takes."""

from __future__ import annotations

from pathlib import Path

from kvorum.testing import Certificates, LocalCluster


def test_directory_may_be_a_relative_string_that_does_not_exist(tmp_path, monkeypatch):
    """As `tempfile` returns strings. The paths stay right after a change of the working directory."""
    monkeypatch.chdir(tmp_path)
    certificates = Certificates("tls")
    cluster = LocalCluster("nodes", size=1, certificates=certificates)
    monkeypatch.chdir("/")
    assert cluster.config.is_file()
    assert Path(certificates.ca).is_file()
