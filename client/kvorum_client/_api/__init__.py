"""The byte-level API: `KvorumClient`, and the reads of tools that show a database to people."""
