"""Requests to the HTTP port of nodes, for the commands and the archiver; and the tools' guard for tables."""
