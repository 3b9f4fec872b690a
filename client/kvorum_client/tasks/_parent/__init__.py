"""The worker's parent: it claims jobs, keeps the lease and does the chores. It runs no task."""
