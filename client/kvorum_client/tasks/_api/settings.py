"""The options of a worker, for each of the commands that run one."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, Self, cast

from kvorum_client.tasks._api.app import Tasks
from kvorum_client.toolkit import LEASE_TTL
from kvorum_idl.quantities import parse_seconds

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Mapping, Sequence

LEVELS: Final = ("debug", "info", "warning", "error", "critical")
ALIASES: Final = {"warn": "warning", "fatal": "critical"}
START_METHODS: Final = ("auto", "fork", "spawn")


class UsageError(ValueError):
    """A worker cannot start with these options or this app. The message says why."""


def _option(default: Any, text: str, *, short: str = "", within: tuple[float, float] | None = None) -> Any:
    return dataclasses.field(default=default, metadata={"help": text, "short": short.split(), "within": within})


@dataclasses.dataclass(frozen=True)
class Settings:
    """The options of ``kvorum worker``. ``queue`` may also be one name, and a time may be text or a timedelta."""

    queue: Sequence[str] = _option(
        (), "Run the jobs of this queue. May be repeated. Default: every queue that the app names.", short="-q"
    )
    concurrency: int = _option(
        0, "How many blocking jobs run at once. 0 means one for each CPU, up to 8.", short="-c", within=(0, 200)
    )
    async_concurrency: int = _option(100, "How many async jobs run at once.", within=(1, 1000))
    max_jobs: int = _option(0, "Replace a child process after this many jobs. 0 means never.", within=(0, 10**9))
    grace: float = _option(
        20.0, "How long running jobs may continue after SIGTERM, such as 30, 30s or 2m.", within=(0, 10**9)
    )
    lease: float = _option(
        10.0, "How long it takes until the jobs of a dead worker are requeued.", within=LEASE_TTL[:2]
    )
    no_schedules: bool = _option(False, "Leave the schedules to other workers.")
    health: str = _option("", "Answer /livez and /readyz on this PORT or HOST:PORT.")
    log_level: str = _option("info", f"The log level: {', '.join(LEVELS)}.")
    start_method: str = _option(
        "auto",
        (
            "How child processes start. With fork, the children share one import of the program. With spawn, "
            "each child imports the program. With auto, children are spawned if the import leaves threads "
            "running or connections open, and forked otherwise."
        ),
    )

    def __post_init__(self) -> None:
        for each in dataclasses.fields(self):
            value, within = _converted(each, getattr(self, each.name)), each.metadata["within"]
            object.__setattr__(self, each.name, value)
            if within and not within[0] <= value <= within[1]:
                msg = f"{flags(each)[0]} must be from {within[0]:,} to {within[1]:,}, not {value}"
                raise UsageError(msg)
        if self.level.lower() not in LEVELS:
            msg = f"--log-level is one of {', '.join(LEVELS)}, not {self.log_level!r}"
            raise UsageError(msg)
        if self.start_method not in START_METHODS:
            msg = f"--start-method is one of {', '.join(START_METHODS)}, not {self.start_method!r}"
            raise UsageError(msg)

    @property
    def level(self) -> str:
        """The log level as `logging` names it, such as ``INFO``."""
        return ALIASES.get(self.log_level.lower(), self.log_level).upper()

    @classmethod
    def of(cls, options: Mapping[str, Any]) -> Self:
        """Build settings from parsed command-line options. Unknown options and None values are ignored."""
        return cls(**{f.name: options[f.name] for f in dataclasses.fields(cls) if f.name in options})


def _converted(option: dataclasses.Field[Any], given: Any) -> Any:
    """A value as the type of the option's default."""
    match option.default, given:
        case _, None:
            return option.default
        case tuple(), str():
            return (given,)
        case tuple(), Collection() if all(isinstance(each, str) for each in given):
            return tuple(given)
        case float(), timedelta():
            return given.total_seconds()
        case float(), str() if (seconds := parse_seconds(given)) is not None:
            return seconds
        case (int(), int()) | (float(), int() | float()) | (str(), str() | int()):
            return cast("type", type(option.default))(given)
    kinds = {tuple: "a name or a list of names", float: "a time such as 30, 30s, 2m or 1h30m"}
    wanted = kinds.get(type(option.default), f"of type {type(option.default).__name__}")
    msg = f"{flags(option)[0]} is {wanted}, not {given!r}"
    raise UsageError(msg)


def flags(option: dataclasses.Field[Any]) -> list[str]:
    """How a field of `Settings` is written on a command line."""
    return [f"--{option.name.replace('_', '-')}", *option.metadata["short"]]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the worker's options to an argument parser. `Settings.of` reads the parsed result."""
    actions: dict[type, dict[str, Any]] = {tuple: {"action": "append"}, bool: {"action": "store_true"}}
    actions[float] = {"type": number_or_text}
    for each in dataclasses.fields(Settings):
        kind, text = type(each.default), each.metadata["help"] + f" Default: {each.default}." * bool(each.default)
        parser.add_argument(*flags(each), help=text, **actions.get(kind, {"type": kind}))


def number_or_text(given: str) -> float | str:
    """A time from a command line; `Settings` reads one with a unit."""
    try:
        return float(given)
    except ValueError:
        return given


def queues_of(app: Tasks) -> list[str]:
    """Return the queues that an app's tasks and schedules name."""
    return [task.options.queue for task in app.tasks.values()] + [each.queue for each in app.schedules.values()]


def without_effect(app: Tasks, settings: Settings, queues: list[str]) -> Iterator[str]:
    """A warning for each setting that does nothing for this app."""
    if getattr(app.resolve, "__module__", None) != Tasks.__init__.__module__:  # it may find any task later
        return
    if not app.tasks:
        yield "the app has no task, so this worker runs no job: import the modules with @app.task where the app is made"
        return
    named = dict.fromkeys(queues_of(app))
    for queue in queues:
        if queue not in named and type(app) is Tasks:  # the command of a framework knows further queues
            text = "no task names the queue {0!r}, so only using(queue={0!r}) fills it; the tasks name {1}"
            yield text.format(queue, ", ".join(map(repr, named)))
    kinds = {task.is_async for task in app.tasks.values()}
    if settings.concurrency and False not in kinds:
        yield "--concurrency has no effect: all tasks are async, and count against --async-concurrency"
    if settings.async_concurrency != Settings.async_concurrency and True not in kinds:
        yield "--async-concurrency has no effect: no task is async, so all count against --concurrency"
