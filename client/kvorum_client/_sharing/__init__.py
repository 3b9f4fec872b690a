"""The databases that back ends, tasks and Celery share in a process: one for each URL."""
