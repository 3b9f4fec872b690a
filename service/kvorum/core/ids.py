"""Names for the integers that travel everywhere; aliases and not classes: the hot path makes millions of them."""

type NodeId = int
"""Ordinal of a node in the configuration: 0, 1, 2 ..."""

type Incarnation = int
"""Member id: 64 random bits drawn once per data directory. 0 means "not known yet"."""

type Term = int
type Index = int
"""Position in the replicated log. The first one of a cluster comes from the time when it was formed (`core.life`)."""

type Ticket = int
"""Number of a `Persist` effect, from 1, strictly increasing within one process life. 0 means "nothing to wait for"."""
