"""Transactions on keys and values of any type, with and without asyncio."""
