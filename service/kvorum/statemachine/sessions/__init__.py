"""Client sessions: the stored outcomes that make a repeated write take effect once."""
