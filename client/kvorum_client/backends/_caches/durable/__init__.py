"""The cache in the store."""
