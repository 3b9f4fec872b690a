"""A process that gets a tenth of the time, as under a tight CPU limit."""

import contextlib
import threading
import time


@contextlib.contextmanager
def starved(process):
    """Stops and continues the process, five times a second."""
    ended = threading.Event()

    def throttle():
        while not ended.wait(0.02):
            process.pause()
            time.sleep(0.18)
            process.resume()

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
