"""What only Django's back end needs."""
