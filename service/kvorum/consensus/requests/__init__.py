"""Requests that wait for consensus: writes for their log entry, reads for an index, renewals for a quorum."""
