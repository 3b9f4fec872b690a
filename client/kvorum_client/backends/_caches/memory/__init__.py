"""The cache in the leader's memory."""
