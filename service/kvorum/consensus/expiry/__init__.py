"""The leader's clocks: they decide when a lease or a key's TTL has run out, and propose its end."""
