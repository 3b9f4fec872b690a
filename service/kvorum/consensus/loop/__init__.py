"""Sharing the node's event loop: time slices for long work, background tasks, and the periodic tick."""
