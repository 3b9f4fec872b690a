"""
`python3 .ci/fetch_uv.py FILE` fetches the program uv from PyPI, and checks its hash.

Any Python from 3.6 on runs this, also one without pip and venv.
"""

import hashlib
import io
import platform
import sys
import tempfile
import urllib.request
import zipfile
from http.client import HTTPException
from pathlib import Path

PYPI = "https://files.pythonhosted.org/packages/"
# Folders, names and SHA-256 hashes of the wheels of uv on PyPI. Those for Linux need no libc.
WHEELS = {
    "Linux x86_64": (
        "36/45/e2a1b59254b97b90ac0e83dd04e3efaf0d9f0749bf8ea1f81ed78eec3cd4/",
        "uv-0.14.1-py3-none-musllinux_1_1_x86_64.whl",
        "db1c3dc51c8983c904ac13d320b355f93ce153efd4a2e9f6d42a8015b95867ce",
    ),
    "Linux aarch64": (
        "4d/90/acd30959150be1a57cc35eb5d97e47abcdbd26877adbf2e6c5b2a7e4e521/",
        "uv-0.14.1-py3-none-manylinux2014_aarch64.manylinux_2_17_aarch64.musllinux_1_1_aarch64.whl",
        "d96f7c0386aa907fbbfe95ab1a5ae3842e822c34b3ce0a5b7f0de0ef5ff178b3",
    ),
    "Darwin x86_64": (
        "6a/0d/98fb4da2ceb7c3d6dbf37c366fe60a25bfbabf38f3ffb97f8ea3555ac23d/",
        "uv-0.14.1-py3-none-macosx_10_12_x86_64.whl",
        "4547970fe8d4abd15e4e6b0f7df27d1e1d2fd10279501b04c965d84578d15d53",
    ),
    "Darwin arm64": (
        "50/72/f66fb4a716e362b96c8b25d49a7eb8277a8d58ade4ec0d5bd647daafefcd/",
        "uv-0.14.1-py3-none-macosx_11_0_arm64.whl",
        "af572daf13d1b8c83e5cb89e44ce5fd59e38df33a7a65945f9714e7b762f2912",
    ),
}
WAY_OUT = "install uv (https://docs.astral.sh/uv/), and call make again"


def fetch(url: str, sha256: str, program: Path) -> None:
    """The program appears whole or not at all."""
    try:
        with urllib.request.urlopen(url, timeout=180) as response:  # noqa: S310 - the address is a constant
            wheel = response.read()
    except (OSError, HTTPException) as error:
        sys.exit(f"cannot fetch {url} ({error}): {WAY_OUT}")
    if hashlib.sha256(wheel).hexdigest() != sha256:
        sys.exit(f"{url} has the wrong hash: {WAY_OUT}")
    program.parent.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(io.BytesIO(wheel)) as archive, tempfile.TemporaryDirectory(dir=program.parent) as folder:
        (name,) = (name for name in archive.namelist() if name.endswith("/scripts/uv"))
        unpacked = Path(archive.extract(name, folder))
        unpacked.chmod(0o755)
        unpacked.replace(program)


if __name__ == "__main__":
    machine = f"{platform.system()} {platform.machine()}"
    if machine not in WHEELS:
        sys.exit(f"no uv is listed for {machine}: {WAY_OUT}")
    folder, name, sha256 = WHEELS[machine]
    fetch(PYPI + folder + name, sha256, Path(sys.argv[1]))
