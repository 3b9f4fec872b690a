"""The blocking API: the async API without ``await``, and the thread of its event loop."""
