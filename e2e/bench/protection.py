"""What encryption and rights cost: each against a cluster without them, in alternation."""

import subprocess
import sys

from bench.clusters import Certificates, Kvorum
from bench.runner import Harness
from bench.throughput import Comparison, add_load_options

add_options = add_load_options


class Closed(Kvorum):
    """Every request is checked against the grants of its user: two here, for everybody."""

    def start(self) -> None:
        """Form it closed, then let the load in."""
        super().start()
        for right in ("read", "write"):
            command = [sys.executable, "-m", "kvorum", "grant", "anonymous", right, "--everything"]
            subprocess.run([*command, "--endpoints", ",".join(self.endpoints)], check=True)


def run(harness: Harness) -> None:
    """Measure writes and reads, at the first number of connections."""
    folder = harness.folder
    usual = harness.enter(Kvorum(folder, name="open"))
    closed = Closed(folder, "[cluster]\nform_closed = true\n", name="with rights")
    for other in (closed, Kvorum(folder, certificates=Certificates(folder), name="with TLS")):
        with other:
            comparison = Comparison(harness, other, usual)
            for work in harness.options.only or ("put", "get"):
                comparison.cell(work, harness.options.connections[0])
