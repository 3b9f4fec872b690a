"""Functions that workers run later. docs/tasks.md is the manual, and DESIGN.md beside this file is the map."""

from __future__ import annotations

from kvorum_client._former import keep_former_paths
from kvorum_client.tasks._api.app import Task, Tasks
from kvorum_client.tasks._api.handles import JobFailedError, JobHandle, TaskQueue
from kvorum_client.tasks._attempt.progress import report_progress
from kvorum_client.tasks._attempt.running import RetryTask, current_job
from kvorum_client.tasks._attempt.soft_timeout import SoftTimeoutError
from kvorum_client.tasks._stored.records import JobInfo, JobNotFoundError, ScheduleInfo, TaskQueueStats, WorkerInfo
from kvorum_client.tasks._stored.stored_schedules import ScheduleNotFoundError

__all__ = [
    "JobFailedError",
    "JobHandle",
    "JobInfo",
    "JobNotFoundError",
    "RetryTask",
    "ScheduleInfo",
    "ScheduleNotFoundError",
    "SoftTimeoutError",
    "Task",
    "TaskQueue",
    "TaskQueueStats",
    "Tasks",
    "WorkerInfo",
    "current_job",
    "report_progress",
]

keep_former_paths()
