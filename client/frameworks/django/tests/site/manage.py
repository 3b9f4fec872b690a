"""The command line of a small site, which the tests of tasks run."""

import os

from django.core.management import execute_from_command_line

os.environ["DJANGO_SETTINGS_MODULE"] = "bakery.settings"
execute_from_command_line()
