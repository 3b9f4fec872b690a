"""The tests of channels-redis, from its source package, with kvorum's layer in the place of its two."""

import asyncio
import sys
from pathlib import Path

import pytest

from kvorum_client.backends.channels import KvorumChannelLayer
from kvorum_client.backends.connection import in_memory

SOURCE = Path(sys.prefix) / "channels-redis/tests"
LEFT_OUT = {
    # They look into the Redis layers.
    *("default_group_key_format", "custom_group_key_format", "receive_buffer_respects_capacity", "auto_reconnect"),
    *("loop_instance_channel_layer_reference", "serialize", "deserialize", "multi_event_loop_garbage_collection"),
    "receive_on_non_owned_general_channel",  # its message is no dict, against the specification
    "message_expiry__group_send__one_channel_expires_message",  # expects an expired message, and fails on Redis too
}
WAITING = {}
"""Tests that sleep for seconds, which therefore run side by side."""


class Layer(KvorumChannelLayer):
    """Takes the arguments of the Redis layers, and ignores their hosts."""

    def __init__(self, hosts=None, **options):
        super().__init__("memory:", **options)

    @property
    def client_prefix(self):
        return self._process.id

    async def close_pools(self):
        pass


@pytest.fixture(autouse=True)
def _empty():
    with in_memory():
        yield


@pytest.fixture
def channel_layer(request):
    return Layer(capacity=3, channel_capacity={"tiny": 1}) if request.node.name.startswith("test_core") else Layer()


@pytest.fixture
def channel_layer_multiple_hosts():
    return Layer(capacity=3)


for part in ("core", "pubsub"):
    exec(compile((path := SOURCE / f"test_{part}.py").read_text(), path, "exec"), module := {})
    module["RedisChannelLayer"] = module["RedisPubSubChannelLayer"] = Layer
    for name, test in module.items():
        if name.startswith("test_") and (name := name.removeprefix("test_")) not in LEFT_OUT:
            test.pytestmark = [mark for mark in getattr(test, "pytestmark", []) if mark.name != "xfail"]
            (WAITING if name.startswith("message_expiry") else globals())[f"test_{part}_{name}"] = test


async def test_expiry():
    """Each of these makes its own layer and channels; a prefix keeps their groups apart."""
    prefixes, names = iter(range(100)), next(iter(WAITING.values())).__globals__
    names["RedisChannelLayer"] = lambda **options: Layer(prefix=str(next(prefixes)), **options)
    try:
        await asyncio.gather(*(test(None) for test in WAITING.values()))
    finally:
        names["RedisChannelLayer"] = Layer
