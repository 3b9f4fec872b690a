"""
Decides which nodes belong to the cluster (docs/internals/architecture.md, "How nodes join and leave").

The first listed node forms a cluster, once every listed node has answered and none holds data. The leader adds all
other nodes as learners, which become voters once they have caught up. A node stops taking part only when a membership
that a quorum has confirmed does not list it.

Read `birth`, then `peers`, then `seats`: the rules are pure functions in `birth`, `seats` and `changes`.
"""
