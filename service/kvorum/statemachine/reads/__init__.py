"""Reading the store: ranges, values at an earlier version, and the changes since a version, for watches."""
