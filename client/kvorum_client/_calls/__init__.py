"""One call or watch: it gets a node, and is retried until its deadline."""
