"""The worker's processes: how children start, talk to their parent, and end."""
