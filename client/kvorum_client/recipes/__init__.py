"""
What programs would otherwise build from keys, transactions and watches, made of the public client alone.

Each recipe is async code; `bridge` gives it a second face for code without asyncio.
"""

from __future__ import annotations

__all__: list[str] = []
