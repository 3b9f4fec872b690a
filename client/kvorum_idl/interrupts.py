"""Tells the errors of signal handlers from others, for code that may run in the main thread of a program."""

from __future__ import annotations

import inspect


def is_interrupt(error: BaseException) -> bool:
    """
    Return whether a signal handler raised the error.

    A handler is recognized in the traceback: only a handler gets its caller's frame as an argument.
    """
    step = error.__traceback__
    while step is not None and (above := step.tb_next) is not None:
        names, rest, _, values = inspect.getargvalues(above.tb_frame)
        more = values.get(rest or "")
        if any(given is step.tb_frame for given in (*map(values.get, names), *(more if type(more) is tuple else ()))):
            return True
        step = above
    return False


def pass_on(error: BaseException) -> None:
    """Raise a caught error again if it is that of a signal handler."""
    if is_interrupt(error):
        raise error
