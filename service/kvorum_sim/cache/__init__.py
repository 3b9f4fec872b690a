"""
Histories of the memory cache, which may miss but must not lie.

`programs` make the calls, `episodes` bring the hard situations about, and `judge` checks what the programs were told.
"""
