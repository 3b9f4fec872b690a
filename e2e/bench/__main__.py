"""`python -m bench NAME`."""

import signal
import sys

from bench.runner import main

signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that nodes are stopped and their files deleted
sys.exit(main(sys.argv[1:]))
