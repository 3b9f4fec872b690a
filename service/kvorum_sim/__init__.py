"""
Simulates a cluster: kvorum's own code on virtual time, a simulated network, and disks that lose what was not synced.

Not part of the image. To read it, begin with `loop.VirtualLoop`, `network.SimulatedNetwork` and `world.World`. The same
seed always gives exactly the same history. DESIGN.md beside this file lists the faults and the checks.
"""
