"""
What programs would otherwise build from keys, transactions and watches, made of the public client alone.

Each recipe is async code; `bridge` gives it a second face for code without asyncio.
"""

from __future__ import annotations

from kvorum_client.recipes.election import AsyncElection, Election, Leader
from kvorum_client.recipes.rate_limiter import AsyncRateLimiter, Hit, RateLimiter
from kvorum_client.recipes.semaphore import AsyncSemaphore, Semaphore

__all__ = [
    "AsyncElection",
    "AsyncRateLimiter",
    "AsyncSemaphore",
    "Election",
    "Hit",
    "Leader",
    "RateLimiter",
    "Semaphore",
]
