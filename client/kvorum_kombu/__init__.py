"""Teaches kombu the URLs of kvorum."""

NO_SERIALIZER = (None, None, "application/x-kvorum-unused")

from kombu.transport import TRANSPORT_ALIASES  # noqa: E402

for _scheme in ("kvorum", "kvorums"):
    TRANSPORT_ALIASES.setdefault(_scheme, "kvorum_client.celery:Transport")
