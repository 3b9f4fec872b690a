"""These tests use the clusters of the process tests."""

from tests.process.conftest import make_cluster, pytest_runtest_makereport

__all__ = ["make_cluster", "pytest_runtest_makereport"]
