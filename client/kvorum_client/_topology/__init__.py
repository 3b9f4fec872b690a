"""Which nodes there are, which one leads, and why the cluster serves nobody."""
