"""The search at the start of "Switch Redis off", run by a shell as the page has it."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.markdown import code

pytestmark = pytest.mark.needs("git")

PAGE = (Path(__file__).resolve().parents[4] / "docs/switch-redis-off.md").read_text(encoding="utf-8")
OBSTACLES = [
    "from huey import crontab",
    "    from redis.asyncio import Redis",
    "connection = get_redis_connection()",
    "cache._cache.get_client().incr(key)",
    "app.backend.client.llen(queue)",
    "./wait-for-it.sh cache:6379",
    "while ! nc -vz $REDIS_HOST $PORT; do",
    "if 'redis' in settings.CACHES['default']['BACKEND']:",
    "except (OSError, redis.ConnectionError):",
    "if url.startswith(('redis://', 'rediss://')):",
    'INSTALLED_APPS += ["huey.contrib.djhuey"]',
    'CONSTANCE_BACKEND = "constance.backends.redisd.RedisBackend"',
    "from redis_lock import Lock",
    "import os, redis",
    "from flask_redis import FlaskRedis",
    'caches["default"].client.get_client()',
    "cache.set(key, 1, xx=True)",
    "dockerize -wait tcp://redis:6379",
    "from django_redis.exceptions import ConnectionInterrupted",
    "    status = cache.add(lock_id, oid, LOCK_EXPIRE)",
    'if await caches["locks"].aadd(name, 1):',
]
HARMLESS = [
    'CELERY_BROKER_URL = os.environ.get("REDIS_URL", "redis://localhost:6379/0")',
    '"BACKEND": "django_redis.cache.RedisCache",',
    '"OPTIONS": {"CLIENT_CLASS": "django_redis.client.DefaultClient"},',
    '"BACKEND": "channels_redis.core.RedisChannelLayer",',
    "Redistributions in binary form must reproduce the above copyright notice.",
    "# The page comes from Redis if it was rendered before.",
    "import arquitect",
    "cart.add(item)",
    "cache.delete_pattern('user:*')",
]


def found_among(lines, folder):
    (search,) = code(PAGE, "sh", "git grep")
    (folder / "site.py").write_text("".join(f"{line}\n" for line in lines))
    script = f"git init --quiet && git add . && {search}"
    output = subprocess.run(["sh", "-c", script], cwd=folder, capture_output=True, text=True, check=True).stdout
    return [line.split(":", 2)[2] for line in output.splitlines()]


def test_search_finds_each_kind_of_obstacle_and_no_plain_setting(tmp_path):
    """The examples in the page's table count too. A site that can move by its settings gets no line."""
    table = PAGE.partition("\n| the search finds |")[2].partition("\n\n")[0]
    cells = [row.split("|")[2] for row in table.splitlines()[2:]]
    examples = [example for cell in cells for example in re.findall("`(.+?)`", cell)]

    assert len(examples) >= len(cells) > 0
    assert found_among([*examples, *HARMLESS, *OBSTACLES], tmp_path) == [*examples, *OBSTACLES]
