"""
What programs would otherwise build from keys, transactions and watches.

Each recipe is async code; `toolkit.Bridge` gives it a second face for code without asyncio.
"""

from __future__ import annotations

from kvorum_client.recipes.election import AsyncElection, Election, Leader
from kvorum_client.recipes.rate_limiter import AsyncRateLimiter, Hit, RateLimiter
from kvorum_client.recipes.semaphore import AsyncSemaphore, Semaphore
from kvorum_client.recipes.subscription import AsyncSubscription, Subscription

__all__ = [
    "AsyncElection",
    "AsyncRateLimiter",
    "AsyncSemaphore",
    "AsyncSubscription",
    "Election",
    "Hit",
    "Leader",
    "RateLimiter",
    "Semaphore",
    "Subscription",
]
