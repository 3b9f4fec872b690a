"""A worker's log beside whatever the program has set up: each record has its job, and appears once."""

from __future__ import annotations

import logging
from contextvars import ContextVar
from typing import Any, Final

from kvorum_client.tasks._stored.records import current

FORMAT: Final = "%(asctime)s %(levelname)s %(name)s [%(kvorum_job)s] %(message)s"

subject: Final = ContextVar("the id of a job whose failure is logged, and the time of that", default=("-", 0.0))


def name_jobs() -> None:
    """Give every record the id of its job. Call it before the import too, which may log in a format that has it."""
    make = logging.getLogRecordFactory()

    def with_job(*arguments: Any, **options: Any) -> logging.LogRecord:
        record, job = make(*arguments, **options), current.get()
        failed, failed_at = subject.get()
        record.kvorum_job = job.id if job else failed
        if failed_at and not job:  # the log may have stalled since
            record.created, record.msecs = failed_at, float(int(failed_at % 1 * 1000))
        return record

    if getattr(make, "__module__", None) != __name__:
        logging.setLogRecordFactory(with_job)


def set_up(level: str) -> None:
    """Call it after the import. Unless the root logger has a handler, stderr gets what no other handler takes."""
    name_jobs()
    if not logging.root.handlers:
        logging.basicConfig(level=level, format=FORMAT)
        handler = logging.root.handlers[0]
        handler.addFilter(lambda record: not _is_taken(record, handler))
    for name, logger in [*logging.root.manager.loggerDict.items()]:
        if name.partition(".")[0] in {"kvorum", "kvorum_client"} and isinstance(logger, logging.Logger):
            logger.disabled = False  # dictConfig and fileConfig disable all loggers that they find
    logging.getLogger("kvorum").setLevel(level)


def _is_taken(record: logging.LogRecord, ours: logging.Handler) -> bool:
    logger: logging.Logger | None = logging.getLogger(record.name)
    while logger is not None:
        for each in logger.handlers:
            if each is not ours and _is_log(each) and record.levelno >= each.level and each.filter(record):
                return True
        logger = logger.parent
    return False


def _is_log(handler: logging.Handler) -> bool:
    """One that takes only errors and writes no stream is an alert, such as Django's ``mail_admins``."""
    is_alert = handler.level >= logging.ERROR and not isinstance(handler, logging.StreamHandler)
    return not is_alert and not isinstance(handler, logging.NullHandler)
