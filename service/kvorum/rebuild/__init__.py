"""
Decides whether a node replaces its store by a snapshot of the leader: on request, or by itself after damage.

Begin with `rebuilder`. `rules` has the refusals, and `consensus.upkeep.replacement` does the work.
`rejoiner` brings back a node that is too full for a second store.
"""
