"""
TLS handshakes a second at the client port of one node, one after the other; in alternation with etcd if there is one.

It takes `--rounds`, `--seconds` and `--etcd` as `bench.py` does. The client's own work counts on both sides.
"""

from __future__ import annotations

import contextlib
import socket
import statistics
import tempfile
import time
from pathlib import Path

from clusters import Certificates, Cluster, Etcd, Kvorum

from bench import parse_options
from kvorum_client import split_endpoint


def rate(cluster: Cluster, certificates: Certificates, seconds: float) -> float:
    """Connect and leave again and again, without resuming a session."""
    host, port = split_endpoint(cluster.endpoints[0])
    count, begun = 0, time.monotonic()
    while time.monotonic() < begun + seconds:
        with socket.create_connection((host, port), timeout=10) as plain:
            certificates.context.wrap_socket(plain, server_hostname=host).close()
        count += 1
    return count / (time.monotonic() - begun)


def main() -> None:
    """Print the median of each side, and that of their ratios."""
    options = parse_options()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir=options.dir)))
        certificates = Certificates(folder)
        clusters: list[Cluster] = [stack.enter_context(Kvorum(folder, certificates=certificates))]
        if options.etcd:
            clusters.append(stack.enter_context(Etcd(folder, options.etcd, certificates)))
        rounds = [[rate(each, certificates, options.seconds) for each in clusters] for _ in range(options.rounds)]
    for cluster, rates in zip(clusters, zip(*rounds, strict=True), strict=True):
        print(f"{cluster.name}: {statistics.median(rates):,.0f} handshakes/s")
    if options.etcd:
        print(f"kvorum / etcd: {statistics.median(ours / theirs for ours, theirs in rounds):.2f}")


if __name__ == "__main__":
    main()
