"""The entry of ``INSTALLED_APPS`` that brings the command ``kvorum_worker``."""

from django.apps import AppConfig


class KvorumConfig(AppConfig):
    """Without it, the app's label would be "django"."""

    name = "kvorum_client.tasks.django"
    label = "kvorum"
