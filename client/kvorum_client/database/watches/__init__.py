"""Watches, feeds of commits and mirrors, with and without asyncio."""
