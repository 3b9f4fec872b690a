"""Watches and mirrors, with and without asyncio."""
