"""SQLite in memory, unless BAKERY_SQL has the JSON of another database. The tasks are at KVORUM_URL."""

import json
import os

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}

SECRET_KEY = "of the tests"
ALLOWED_HOSTS = ["*"]
INSTALLED_APPS = ["bakery", "kvorum_client.tasks.django"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
ROOT_URLCONF = "bakery.urls"
DATABASES = {"default": json.loads(os.environ.get("BAKERY_SQL", "null")) or dict(SQLITE), "other": dict(SQLITE)}
TASKS = {"default": {"BACKEND": "kvorum_client.tasks.django.KvorumBackend", "QUEUES": ["default", "mail"]}}
