"""The error for a back end whose framework is not installed."""

import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def extra(name: str) -> Iterator[None]:
    """Around the imports of a framework, whose modules may be named unlike its package."""
    try:
        yield
    except ModuleNotFoundError as error:
        msg = f"this back end needs the extra {name} ({error}): in kvorum's source, run pip install '.[{name}]'"
        raise ModuleNotFoundError(msg, name=error.name) from error
