"""The format of ``kvorum export`` and ``kvorum import`` (docs/internals/formats/export.md)."""
