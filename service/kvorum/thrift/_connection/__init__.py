"""The parts of a `connection.Connection`. Each part owns its state, and none of them knows the connection."""
