"""The limit of the memory cache, as a node reads it, and the pod's memory. Needs the `helm` command."""

from __future__ import annotations

import re

import pytest

from cluster.rendering import needs_helm, notes, one_worker, refusal, render
from kvorum.config.load import Flags, load_settings
from kvorum.config.settings import Settings

pytestmark = [needs_helm, one_worker]

POD = {"POD_NAME": "kvorum-0", "POD_NAMESPACE": "data", "POD_IP": "10.0.0.7"}
MI = 2**20
DEFAULT = Settings.model_fields["cache"].default.max_bytes


def configuration(folder, *values, file=""):
    (statefulset,) = render(*values, file=file, flags=("--show-only", "templates/statefulset.yaml"))
    path = folder / "kvorum.toml"
    path.write_text(statefulset["spec"]["template"]["metadata"]["annotations"]["kvorum.io/config"])
    return path


def limit(folder, *values, file=""):
    path = configuration(folder, *values, file=file)
    settings, warnings = load_settings(config_file=path, environment=POD, flags=Flags())
    assert warnings == []
    return settings.cache.max_bytes


@pytest.mark.parametrize(
    ("file", "size"),
    [
        ("cache: {maxBytes: 0.5Gi}", 512 * MI),
        ("cache: {maxBytes: 1G}", 10**9),
        ("cache: {maxBytes: 200 MB}", 200 * 10**6),
        ("cache: {maxBytes: 536870913}", 512 * MI + 1),
        ("cache: {maxBytes: 64mb}", 64 * 10**6),
        ("cache: {maxBytes: 1_024 kib}", MI),
        ("cache: {maxBytes: 0}", 0),
        ("{cache: {maxBytes: 64Gi}, resources: {limits: null}}", 65536 * MI),
        ("{cache: {maxBytes: 1Mi}, config: {cache: {max_bytes: 4294967296}}}", 4096 * MI),
    ],
)
def test_node_gets_the_size_that_was_written(file, size, tmp_path):
    """With or without a unit. The setting under config wins."""
    assert limit(tmp_path, file=file) == size


@pytest.mark.parametrize(
    ("file", "size"),
    [
        ("{cache: null, resources: {limits: {memory: 1Gi}}}", DEFAULT),
        ("resources: {limits: {memory: null}}", DEFAULT),
        ("resources: {limits: {memory: 898Mi}}", 100 * MI),
        ("resources: {limits: {memory: 268435456}}", 16 * MI),
        ("resources: {limits: {memory: '32e7'}}", 20 * 10**6),
        ("{resources: {limits: {memory: 1Gi}}, config: {rocksdb: {block_cache_size_mb: 512}}}", 64 * MI),
    ],
)
def test_default_shrinks_to_the_memory_and_is_never_refused(file, size, tmp_path):
    """However the memory limit is written."""
    assert limit(tmp_path, file=file) == size


def test_bad_value_for_rocksdb_is_left_to_the_node(tmp_path):
    """A node only warns of it."""
    assert "[cache]" not in configuration(tmp_path, "config.rocksdb.block_cache_size_mb=4Gi").read_text()


def test_refusal_names_a_memory_and_a_size_that_fit(tmp_path):
    """The chart knows a node's defaults for RocksDB."""
    rocksdb = Settings.model_fields["rocksdb"].default
    usual = 256 + rocksdb.block_cache_size_mb + rocksdb.write_buffer_size_mb * rocksdb.max_write_buffer_number

    said = refusal("cache.maxBytes=1Gi")
    memory, size = re.findall(r"--set (\S+)", said)

    assert "does not fit into resources.limits.memory, which is 2Gi. A node takes 1.3 times" in said
    assert f"usual {usual}Mi" in said
    assert (memory, size) == ("resources.limits.memory=2100Mi", "cache.maxBytes=984Mi")
    assert (limit(tmp_path, "cache.maxBytes=1Gi", memory), limit(tmp_path, size)) == (1024 * MI, 984 * MI)


@pytest.mark.parametrize(
    ("size", "cause"), [("512m", "is no size"), ("-1", "is no size"), ("512", "counts bytes"), ("1e30", "not between")]
)
def test_bad_size_is_refused_with_the_cause(size, cause):
    """Before a pod is replaced."""
    assert re.search(f"cache.maxBytes: .*{cause}", refusal(f"cache.maxBytes={size}"))


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ("resources.limits.memory=256Mi,resources.requests.memory=128Mi", None),
        ("cache.maxBytes=512Mi,resources.requests.memory=1434Mi", None),
        ("cache.maxBytes=512Mi", "Set resources.requests.memory to 1434Mi"),
        ("config.cache.max_bytes=1073741824", "Set resources.limits.memory to 2100Mi"),
    ],
)
def test_notes_warn_of_memory_that_leaves_the_cache_out(values, said):
    """And only then."""
    warning = notes(values).partition("cache")[2]

    assert said in warning if said else not warning
