"""The durable cache and the memory cache, behind one interface."""
