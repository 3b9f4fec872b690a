"""Answers operators and their tools: members, users, backups, the log for the archive, and the console's overview."""
