"""
What programs would otherwise build from keys, transactions and watches, made of the public client alone.

Each recipe is async code; `toolkit.Bridge` gives it a second face for code without asyncio.
"""

from __future__ import annotations

from kvorum_client.recipes.election import AsyncElection, Election, Leader
from kvorum_client.recipes.jobs import Job, JobLostError, QueueStats
from kvorum_client.recipes.queue import AsyncQueue
from kvorum_client.recipes.queue_blocking import Queue, Schedule
from kvorum_client.recipes.rate_limiter import AsyncRateLimiter, Hit, RateLimiter
from kvorum_client.recipes.schedule import AsyncSchedule
from kvorum_client.recipes.semaphore import AsyncSemaphore, Semaphore
from kvorum_client.recipes.subscription import AsyncSubscription, Subscription

__all__ = [
    "AsyncElection",
    "AsyncQueue",
    "AsyncRateLimiter",
    "AsyncSchedule",
    "AsyncSemaphore",
    "AsyncSubscription",
    "Election",
    "Hit",
    "Job",
    "JobLostError",
    "Leader",
    "Queue",
    "QueueStats",
    "RateLimiter",
    "Schedule",
    "Semaphore",
    "Subscription",
]
