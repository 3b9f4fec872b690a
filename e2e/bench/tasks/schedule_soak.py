"""The part of `bench.tasks.soak` that changes, pauses and deletes stored schedules during the faults."""

import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from types import ModuleType
from typing import Final

import kvorum
from kvorum_client.tasks import ScheduleNotFoundError

SCHEDULES: Final = 10


@contextmanager
def changing_schedules(tasks: ModuleType, seed: int) -> Iterator[None]:
    """Their intervals share due times, and their jobs may overlap, so no key hides a second job."""
    app, chance, ended = tasks.app, random.Random(seed), threading.Event()

    def change() -> None:
        while not ended.wait(0.1):
            name, every, luck = str(chance.randrange(SCHEDULES)), chance.choice((1, 2, 3)), chance.random()
            with suppress(kvorum.UnavailableError, kvorum.OutcomeUnknownError, ScheduleNotFoundError):
                if luck < 0.1:
                    app.delete_schedule(name)
                elif luck < 0.4:
                    (app.pause_schedule if luck < 0.2 else app.resume_schedule)(name)
                else:
                    app.set_schedule(name, tasks.scheduled, every=every, args=[name, every], overlap=True)

    with ThreadPoolExecutor(1) as pool:
        changing = pool.submit(change)
        try:
            yield
        finally:
            ended.set()
        changing.result()
