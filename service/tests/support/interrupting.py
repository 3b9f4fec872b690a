"""A trace function that stands for a signal's handler, at any line outside of the tests' own files."""

import sys


def traced(call, handler, struck=()):
    """Make a call, with the handler before each line of all that it calls, except those that were struck."""

    def step(frame, event, _):
        if (id(frame.f_code), frame.f_lineno) not in struck and event == "line":
            handler(frame)
        return step

    def trace(frame, *_):
        return None if frame.f_code.co_filename.rpartition("/")[2].startswith("test_") else step

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        return call()
    finally:
        sys.settrace(before)


def is_new(frame, struck):
    """True once for each line; many are shared by all calls."""
    before = len(struck)
    struck[id(frame.f_code), frame.f_lineno] = frame.f_code  # hashing code is slow; keeping it keeps its id
    return len(struck) > before
