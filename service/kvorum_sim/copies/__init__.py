"""Histories in which stores differ or are damaged, the real scan finds that, and an operator changes the members."""
