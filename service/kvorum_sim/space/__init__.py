"""Histories on small volumes, which the nodes fill under the real plan of `kvorum.space`."""
