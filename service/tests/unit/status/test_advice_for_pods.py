"""A pod that does not start has no shell in which to move its directory."""

from kvorum.config.pod import Pod
from kvorum.core.errors import REBUILD
from kvorum.status.advice import advise_for_place

POD = Pod("kv", 1, "kv", "data", "local", 9090, 7090, "10.0.0.1")


def test_pod_is_told_to_replace_its_volume():
    """Both texts say when not to do that."""
    text = f"the log is damaged; {REBUILD}"
    for_pod, for_machine = advise_for_place(text, POD, 1), advise_for_place(text, None, 1)
    assert ("delete pvc data-kv-1" in for_pod, "directory away" in for_pod, for_machine) == (True, False, text)
    assert all("healthy majority" in each and "recover.md" in each for each in (for_pod, for_machine))
