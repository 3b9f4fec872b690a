"""`python -m bench NAME`."""

import signal
import sys

from bench.machine import adopt_orphans
from bench.runner import main

signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that nodes are stopped and their files deleted
adopt_orphans()
sys.exit(main(sys.argv[1:]))
