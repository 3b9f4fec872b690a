"""
TLS handshakes a second at the client port of one node, one after the other; in alternation with etcd if there is one.

The client's own work counts on both sides.
"""

import socket
import statistics
import time
from functools import partial

from bench.clusters import Certificates, Cluster, Etcd, Kvorum
from bench.runner import Harness, Parser, alternate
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


def add_options(parser: Parser) -> None:
    """The length of the runs."""
    parser.number("--rounds", 3)
    parser.number("--seconds", 6.0, "of one run")
    parser.etcd()


def run(harness: Harness) -> None:
    """Print the median of each side."""
    options, certificates = harness.options, Certificates(harness.folder)
    clusters: list[Cluster] = [Kvorum(harness.folder, certificates=certificates)]
    clusters += [Etcd(harness.folder, options.etcd, certificates)] if options.etcd else []
    sides = {each.name: partial(rate, harness.enter(each), certificates, options.seconds) for each in clusters}
    harness.figures |= alternate(sides, options.rounds)
    for name, rates in harness.figures.items():
        print(f"{name}: {statistics.median(rates):,.0f} handshakes/s")
    if options.etcd:
        harness.ratio("handshakes/s, kvorum / etcd", *harness.figures.values())
