"""
Histories of programs that use `AsyncDatabase`: locks, leases, keys with a time to live, counters, watches, jobs.

What the programs were told is compared with the log at the end. Between outages, whatever is due must happen.
"""
