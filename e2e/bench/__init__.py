"""kvorum's benchmarks. Each is a module with `add_options(parser)` and `run(harness)`, listed in `runner.MODULES`."""
