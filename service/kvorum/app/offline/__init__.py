"""What commands do while no node runs: they check a configuration, or change a data directory."""
