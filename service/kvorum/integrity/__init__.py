"""Finds and remembers damaged data: the mark (`damage`), the daily `scan`, and the `hashing` for `kvorum verify`."""
