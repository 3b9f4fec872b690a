"""The rows of the store, byte by byte: keys, column families, change records, ages of versions, and accounts."""
