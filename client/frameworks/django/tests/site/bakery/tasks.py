import os
import signal
import time

from asgiref.sync import sync_to_async
from bakery.models import Order
from django.db import connection, transaction
from django.tasks import task

import kvorum
from kvorum_client.tasks.django import site_tasks

app = site_tasks()


def session():
    """The process of PostgreSQL that serves this connection."""
    with connection.cursor() as cursor:
        cursor.execute("select pg_backend_pid()")
        return cursor.fetchone()[0]


SESSION_OF_IMPORT = session() if connection.vendor == "postgresql" else None


@task
def bake(order):
    with transaction.atomic():
        mail.enqueue(order)
        return Order.objects.filter(pk=order).update(state="baked")


@task(queue_name="mail")
async def mail(order):
    return await Order.objects.filter(pk=order, state="baked").aupdate(state="mailed")


@task
def sessions():
    return SESSION_OF_IMPORT, session()


@task
async def async_sessions():
    return SESSION_OF_IMPORT, await sync_to_async(session)()


@app.task(attempts=1, queue="own")
def own_sessions():
    return SESSION_OF_IMPORT, session()


@app.task(attempts=1)
def own_sessions_with_tr(tr):
    tr.add("counted", 1)
    return SESSION_OF_IMPORT, session()


@app.task(attempts=1)
async def own_async_sessions():
    return SESSION_OF_IMPORT, await sync_to_async(session)()


@task(takes_context=True, attempts=1000, backoff=0.01)
def long_query(context):
    with connection.cursor() as cursor:
        cursor.execute("select pg_sleep(%s)", [300 if context.attempt == 1 else 0])


@task(takes_context=True, backoff=0)
def killed_once(context):
    if context.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)


@task(timeout=0.1)
def hang():
    time.sleep(300)


@task(takes_context=True, attempts=3, final=KeyError)
def flaky(context, failures, kind="OSError"):
    if context.attempt <= failures:
        raise {"OSError": OSError, "KeyError": KeyError}[kind](context.attempt)
    return context.attempt


@task(takes_context=True)
def later(context):
    if context.attempt == 1:
        raise kvorum.RetryTask(after=60)


@task
def echo(*args, **kwargs):
    return args, kwargs


@task
def divide(by):
    return 1 / by


@task
def tick():
    app.db.increment("ticks")


app.schedule("tick", tick.using(queue_name="mail"), every=1)


def plain():
    app.db.set("plain", "has run")


renamed = task(plain)
