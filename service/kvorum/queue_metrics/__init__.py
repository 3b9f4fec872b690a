"""The metrics of queues and schedules: `search` finds them, `figures` reads them, and `metrics` names them."""
