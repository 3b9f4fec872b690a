"""What logs, Sentry and OpenTelemetry hear of a job. Any process of a worker runs this code."""
