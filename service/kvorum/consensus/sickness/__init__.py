"""Sick nodes: measures how long this node waits, and decides whether the node steps aside."""
