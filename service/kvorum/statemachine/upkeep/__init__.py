"""Work on the whole store: the sweep of old versions, the state hash, and the chunks of a snapshot."""
