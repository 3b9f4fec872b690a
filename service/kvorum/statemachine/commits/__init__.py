"""Applying writes: conflict checks, conditions, atomic operations and range deletes, staged as one batch."""
