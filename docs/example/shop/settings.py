"""The settings of a small site, and then those that put its state into kvorum."""

import os

SECRET_KEY = os.environ["SHOP_SECRET_KEY"]
ALLOWED_HOSTS = [os.environ.get("SHOP_HOST", "localhost"), "localhost", "127.0.0.1"]
CSRF_TRUSTED_ORIGINS = [f"https://{ALLOWED_HOSTS[0]}"]  # for an Ingress that ends TLS
ROOT_URLCONF = "shop.views"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.common.CommonMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"]},
}
LOGIN_URL = "/login"
TIME_ZONE = "UTC"
CELERY_BEAT_SCHEDULE = {"clock": {"task": "shop.tasks.tell_time", "schedule": 5, "options": {"expires": 5}}}

# Anybody can log in under any name. Replace these two settings with the DATABASES that hold your users.
AUTH_USER_MODEL = "shop.Customer"
AUTHENTICATION_BACKENDS = ["shop.logins.AnyName"]

# --- kvorum ---

KVORUM_URL = os.environ["KVORUM_URL"]
KVORUM = KVORUM_URL
if "timeout=" not in KVORUM:
    KVORUM += ("&" if "?" in KVORUM else "?") + "timeout=3"  # how long a page waits in an outage

CELERY_BROKER_URL = KVORUM_URL
CELERY_RESULT_BACKEND = CELERY_BROKER_URL

CACHES = {
    "default": {
        "BACKEND": "kvorum_client.backends.django.KvorumCache",
        "LOCATION": KVORUM,
        "OPTIONS": {"IN_MEMORY": True, "MAX_BYTES": 30_000_000},
    }
}
SESSION_ENGINE = "kvorum_client.backends.django"

CHANNEL_LAYERS = {
    "default": {
        "BACKEND": "kvorum_client.backends.channels.KvorumChannelLayer",
        "CONFIG": {"url": KVORUM},
    }
}

# With these two lines and the extra "server", your tests need no cluster
INSTALLED_APPS += ["kvorum_client.tasks.django"]
TEST_RUNNER = "kvorum_client.tasks.django.runner.IsolatedRunner"
