"""What programs pass to a database, and its form in bytes."""
