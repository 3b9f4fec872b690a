"""What the console says of a cluster in the middle of an upgrade."""

from kvorum.console.problems import _of_members


def test_releases_are_listed_from_old_to_new():
    """By their numbers, and not as text."""
    healthy = {"health": "healthy", "failed": [], "voter": True, "lag": 0, "stale": False}
    members = [healthy | {"id": node, "release": each} for node, each in enumerate(["0.10.0", "0.9.0", "0.10.0"])]

    ((_, _, text),) = _of_members({"members": members, "outsiders": [], "leader": 0})

    assert text == "The nodes run different releases: 0.9.0, 0.10.0."
