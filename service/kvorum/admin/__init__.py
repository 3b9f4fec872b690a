"""Requests to the HTTP port of nodes, for the commands and the archiver."""
