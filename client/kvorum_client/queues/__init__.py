"""Plain job queues and their schedules, with and without asyncio."""

from __future__ import annotations

from kvorum_client import _former
from kvorum_client._jobs.rules import JobLostError
from kvorum_client.queues.aio import AsyncQueue
from kvorum_client.queues.blocking import Queue, Schedule
from kvorum_client.queues.jobs import Job, QueueStats
from kvorum_client.queues.schedule import AsyncSchedule

__all__ = ["AsyncQueue", "AsyncSchedule", "Job", "JobLostError", "Queue", "QueueStats", "Schedule"]

_former.keep_former_paths()
