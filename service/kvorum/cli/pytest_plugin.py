"""An earlier import path of `kvorum.testing.pytest_plugin`."""

from kvorum.testing.pytest_plugin import *  # noqa: F403
