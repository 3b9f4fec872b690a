"""Leases and locks, with and without asyncio."""
