"""
Tasks in a Django site; docs/tasks/django.md is the manual.

```python
INSTALLED_APPS += ["kvorum_client.tasks.django"]
TASKS = {"default": {"BACKEND": "kvorum_client.tasks.django.KvorumBackend", "OPTIONS": {"URL": "file:./app-data"}}}
```
"""

from kvorum_client.backends.extras import extra

with extra("django"):
    import django

from kvorum_client.tasks.django.site import site_tasks
from kvorum_client.tasks.django.testing import TasksMixin

__all__ = ["TasksMixin", "site_tasks"]

if django.VERSION >= (6,):
    from kvorum_client.tasks.django.backend import KvorumBackend

    __all__ += ["KvorumBackend"]
