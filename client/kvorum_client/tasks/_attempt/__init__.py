"""One attempt of one job: calling its task, its time limits, its progress and its end."""
