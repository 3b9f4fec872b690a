"""What the rooms above share: settings, peer frames, this node's role and status, its peers' contacts, the applier."""
