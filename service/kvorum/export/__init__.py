"""The format of ``kvorum export`` and ``kvorum import`` (docs/formats/export.md)."""
