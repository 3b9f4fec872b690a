"""
Values that stop a pickler with advice, before it fails at some inner part of their owner.

The owner's ``__getstate__`` puts one first. A ``__reduce__`` that raises would also stop the owner's copies.
"""

from __future__ import annotations

import copyreg
import pickle
from typing import NoReturn, Self


class NotPicklableError(TypeError, AttributeError, pickle.PicklingError):
    """A refusal to be pickled. It has each type that the owner's inner parts raise, so a program may catch any."""


class RefusesAllPicklers:
    """For an owner that nothing can pickle."""

    def __init__(self, advice: str) -> None:
        self._advice = advice

    def __reduce__(self) -> NoReturn:
        raise NotPicklableError(self._advice)

    def __deepcopy__(self, memo: object) -> Self:
        return self


class _Refusal(type):
    """A class whose docstring is the advice."""


def refuses_plain_pickle(advice: str) -> type:
    """
    For an owner that cloudpickle and dill can pickle, because they take functions by value.

    They take a class without a home by value too. Only `pickle` asks `copyreg` what to do with it.
    """
    return _Refusal("refusal", (), {"__doc__": advice})


def _refuse(refusal: _Refusal) -> NoReturn:
    raise NotPicklableError(refusal.__doc__)


copyreg.pickle(_Refusal, _refuse)
