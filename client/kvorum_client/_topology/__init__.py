"""Asks the nodes what the core needs to know, and carries its choices out."""
