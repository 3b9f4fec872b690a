"""Tells by a file's first bytes which program has packed the file."""

from __future__ import annotations

import re
from typing import Final

HEAD_BYTES: Final = 512
_KINDS: Final = {
    rb"\x1f\x8b": "compressed with gzip",
    rb"\x28\xb5\x2f\xfd": "compressed with zstd",
    rb"BZh[1-9]": "compressed with bzip2",
    rb"\xfd7zXZ\0": "compressed with xz",
    rb"\x04\x22\x4d\x18": "compressed with lz4",
    rb"PK\x03\x04": "a zip archive",
    rb"7z\xbc\xaf": "a 7z archive",
    rb".{257}ustar *\0": "a tar archive",
    rb"age-encryption|-----BEGIN AGE ": "encrypted with age",
}


def packing_of(head: bytes) -> str | None:
    """The words that follow "it is" in a message; None if the file is of no known kind."""
    return next((kind for magic, kind in _KINDS.items() if re.match(magic, head, re.DOTALL)), None)
