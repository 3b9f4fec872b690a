"""Background work: cuts the log, sends snapshots, limits history, starts sweeps, and raises the cluster version."""
