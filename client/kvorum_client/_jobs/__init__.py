"""What tasks and queues share."""
