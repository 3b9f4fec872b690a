"""
The same task for each system of `bench.tasks.speed`; a worker imports only its own. BENCH_URL says where the server is.

Each module has `command`, `enqueue`, `result` and `call`. The task's result is the time at which it ran.
"""
