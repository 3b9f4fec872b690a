"""Those of any small site, and then those of the manual. The trial puts the manual's block into a file."""

import os
from pathlib import Path

FOLDER = Path(os.environ["WEBSITE_FOLDER"])

SECRET_KEY = "only for this trial"
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "website.shop"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": FOLDER / "users.sqlite"}}
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"all": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["all"]},
}

exec((FOLDER / "manual.py").read_text(encoding="utf-8"))
