"""Judges nodes. Facts and the time go in, verdicts come out: no clock, loop or I/O."""
