"""Transactions on bytes: one attempt, its own writes, and the retries after conflicts."""
