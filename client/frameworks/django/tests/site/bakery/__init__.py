"""A site with one app."""
