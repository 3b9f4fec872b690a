"""The values for raftos and aiorocksdb fit the Dockerfile, and the notes warn of raftos."""

import yaml

from cluster.release import CHART, ROOT
from cluster.rendering import needs_helm, notes, one_worker

pytestmark = [needs_helm, one_worker]

VALUES = (CHART / "values-raftos-aiorocksdb.yaml").read_text(encoding="utf-8")


def test_notes_warn_of_raftos_and_do_not_offer_to_scale_it():
    """The notes of a default installation still offer to scale."""
    usual, with_raftos = notes(), notes(file=VALUES)

    assert "WARNING: raftos can lose acknowledged writes" in with_raftos
    assert "scale statefulset" not in with_raftos
    assert "raftos" not in usual
    assert "scale statefulset" in usual


def test_tag_names_a_target_that_is_not_the_default():
    """A build without a target ends with the image that has neither package."""
    lines = (ROOT / "Dockerfile").read_text(encoding="utf-8").splitlines()

    assert f"FROM run AS {yaml.safe_load(VALUES)['image']['tag']}" in lines
    assert lines[-1] == "FROM run"
