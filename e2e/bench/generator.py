"""The closed-loop generator, compiled on the spot, and its runs."""

import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from functools import cached_property
from pathlib import Path

from bench.clusters import BenchError, Cluster

SOURCE = Path(__file__).resolve().parent / "closedloop.c"
PATIENCE_S = 600
"""Beyond the time of a run; the generator itself gives up after 30 s without an answer."""


def compiled(source: Path, output: Path, *flags: str) -> Path:
    """Compile one C file; returns the output."""
    compiler = os.environ.get("CC") or shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        raise BenchError(f"no C compiler: {source.name} is compiled on the spot; install gcc or set CC")
    command = [compiler, "-O2", "-o", str(output), str(source), *flags]
    built = subprocess.run(command, capture_output=True, text=True, check=False)
    if built.returncode:
        hint = "\nTLS needs OpenSSL's headers (Debian: apt install libssl-dev)" if "-DTLS" in flags else ""
        raise BenchError(f"{' '.join(command)} failed:\n{built.stderr}{hint}")
    return output


class Generator:
    """The compiled closed-loop generator."""

    def __init__(self, folder: Path) -> None:
        """Compile it; for clusters with TLS, the first run of one compiles it once more."""
        self._folder = folder
        self._plain = compiled(SOURCE, folder / "closedloop")

    @cached_property
    def _encrypted(self) -> Path:
        return compiled(SOURCE, self._folder / "closedloop-tls", "-DTLS", "-lssl", "-lcrypto")

    def run(self, cluster: Cluster, endpoints: Sequence[str], *options: str, seconds: float) -> dict[str, float]:
        """One run; raises on the first bad reply or lost connection."""
        command = self._command(cluster, endpoints, *options, seconds=seconds)
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=seconds + PATIENCE_S)
        except subprocess.TimeoutExpired as error:
            raise BenchError(f"{cluster.name}: the generator did not end: {' '.join(command)}") from error
        if done.returncode:
            raise _failed(cluster, command, done.stderr)
        figures: dict[str, float] = json.loads(done.stdout)
        return figures

    def windows(
        self, cluster: Cluster, endpoints: Sequence[str], *options: str, seconds: float, window: float
    ) -> Iterator[dict[str, float]]:
        """The figures of each whole window of one run, as soon as it is over."""
        command = self._command(cluster, endpoints, *options, "--window", str(window), seconds=seconds)
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            try:
                # The last line is about the whole run.
                yield from map(json.loads, itertools.islice(process.stdout, int(seconds / window + 1e-9)))
                _, error = process.communicate()
                if process.returncode:
                    raise _failed(cluster, command, error)
            finally:
                process.kill()

    def _command(self, cluster: Cluster, endpoints: Sequence[str], *options: str, seconds: float) -> list[str]:
        program = self._plain if cluster.certificates is None else self._encrypted
        command = [str(program), "--protocol", cluster.protocol, "--endpoints", ",".join(endpoints), *options]
        return [*command, "--seconds", str(seconds)]


def _failed(cluster: Cluster, command: Sequence[str], said: str) -> BenchError:
    """What to raise when the generator failed; a node that has ended is the better explanation and raised at once."""
    cluster.check()
    return BenchError(f"{cluster.name}: {said.strip() or 'no answer'} ({' '.join(command)})")
