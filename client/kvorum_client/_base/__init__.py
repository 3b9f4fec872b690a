"""What every layer uses: checks of arguments, deadlines and pauses, and help with threads and signals."""
