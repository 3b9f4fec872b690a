"""From a URL to a client: in a cluster or with an embedded node, and the loop's thread of blocking programs."""
