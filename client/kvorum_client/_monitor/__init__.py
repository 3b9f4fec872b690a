"""Asks the nodes what `_nodes` needs to know, and carries its choices out."""
