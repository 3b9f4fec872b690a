"""``file:`` and ``memory:``: `node` runs a node inside a program, and `shared` finds or becomes a directory's owner."""
