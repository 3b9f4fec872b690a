"""Django 6.1 has other settings for mail than Django 5.2."""

import django


def mail_settings(backend, **options):
    """The settings that choose one of Django's own back ends."""
    path = f"django.core.mail.backends.{backend}.EmailBackend"
    if django.VERSION >= (6, 1):
        return {"MAILERS": {"default": {"BACKEND": path, "OPTIONS": options}}}
    return {"EMAIL_BACKEND": path} | {f"EMAIL_{name.upper()}": value for name, value in options.items()}
