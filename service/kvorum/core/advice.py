"""Advice that the errors of several packages share."""

from __future__ import annotations


def how_to_install(package: str) -> str:
    """How to get the package of an optional algorithm or engine."""
    return (
        f"run `make {package}` in kvorum's source. For a container, build the image with "
        "`DOCKER_BUILDKIT=1 docker build --target raftos-aiorocksdb` (docs/operations/raftos.md)"
    )
