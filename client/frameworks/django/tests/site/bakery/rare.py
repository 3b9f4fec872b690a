"""No other module imports it."""

from django.tasks import task


@task
def rare():
    return "found"
