"""Reads what an operator gives as the place of a backup: a path or a URL."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from kvorum.backup.folders import Directory, PlaceError
from kvorum.backup.streams import require

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kvorum.backup.folders import Folder

PIPE: Final = "-"
"""Standard input or output."""
_URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+]*)://([^/]*)(.*)", re.DOTALL)


def is_url(place: str) -> bool:
    """Whether it begins with a scheme, also an unknown one."""
    return _URL.fullmatch(place) is not None


def locate(
    place: str, *, cloud_credentials: bool = False, environment: Mapping[str, str] = os.environ
) -> tuple[Folder, str]:
    """
    The folder and the name in it, which is empty for a place that ends in ``/``. No request is made.

    Raises:
        SnapshotFileError: The URL is not valid, or there are no keys for it.
    """
    if url := _URL.fullmatch(place):
        scheme, host, path = url[1].lower(), url[2], url[3]
        if scheme not in {"s3", "gs", "az", "file"}:
            message = f"{scheme}:// is no place for backups; give a path, or a URL of s3://, gs://, az:// or file://"
            raise PlaceError(message)
        if scheme != "file":
            return _in_bucket(scheme, host, path, environment, cloud_credentials=cloud_credentials)
        if host not in {"", "localhost"} or not path:
            message = "a file URL has three slashes and an absolute path, as in file:///var/backups/"
            raise PlaceError(message)
        place = unquote(path)
    elif mistyped := re.match(r"(s3|gs|az):", place, re.IGNORECASE):
        message = f"a URL has two slashes, as in {mistyped[1]}://BUCKET/PATH; begin a path of that name with ./"
        raise PlaceError(message)
    if place.endswith("/"):
        return Directory(Path(place)), ""
    if not Path(place).name:
        message = f"{place!r} names no file; a directory is given with / at its end"
        raise PlaceError(message)
    return Directory(Path(place).parent), Path(place).name


def _in_bucket(
    scheme: str, bucket: str, path: str, environment: Mapping[str, str], *, cloud_credentials: bool
) -> tuple[Folder, str]:
    if not re.fullmatch(r"[\w.-]+", bucket, re.ASCII) or re.search(r"[?#]|//", path):
        # The URL is not repeated: it may hold a secret.
        message = f"expected {scheme}://BUCKET/PATH and nothing else; endpoint and keys come from the environment"
        raise PlaceError(message)
    require("obstore", f"{scheme}://")
    from kvorum.backup.buckets import Bucket  # noqa: PLC0415 - an extra

    prefix, slash, name = path[1:].rpartition("/")
    return Bucket(scheme, bucket, prefix + slash, environment, cloud_credentials=cloud_credentials), name
