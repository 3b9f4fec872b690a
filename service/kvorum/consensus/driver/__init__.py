"""Runs the consensus algorithm: creates it, begins its log, feeds it events, and carries out its effects in order."""
