"""The benchmark of read scaling: its quotas, its tables and its verdicts."""

import pytest

from bench.clusters import BenchError
from bench.load import read_scaling
from bench.load.cpu_shares import find_parent, set_quota


@pytest.mark.parametrize(
    ("there", "written"),
    [
        ("cpu.max", {"cpu.max": "1000 5000"}),
        ("cpu.cfs_quota_us", {"cpu.cfs_quota_us": "1000", "cpu.cfs_period_us": "5000"}),
    ],
)
def test_quota_is_written_as_the_version_of_cgroups_wants_it(tmp_path, there, written):
    """A quota that the kernel would refuse is explained instead."""
    (tmp_path / there).touch()

    set_quota(tmp_path, 0.2, 5000)
    with pytest.raises(BenchError, match="least quota of 1 ms"):
        set_quota(tmp_path, 0.1, 5000)

    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == written


def test_cgroup_without_the_cpu_controller_is_refused(tmp_path):
    """The controller cpuset is another one."""
    with pytest.raises(BenchError, match="Run as root"):
        find_parent(tmp_path)
    (tmp_path / "cgroup.subtree_control").write_text("cpuset memory\n")
    with pytest.raises(BenchError, match="Run as root"):
        find_parent(tmp_path)
    (tmp_path / "cgroup.subtree_control").write_text("cpuset cpu memory\n")
    assert find_parent(tmp_path) == tmp_path


def runs(*rates, busiest=1.0, generator=0.2):
    return [{"rate_per_s": rate, "busiest": busiest, "idlest": 0.5, "generator": generator} for rate in rates]


def test_table_has_medians_ranges_and_the_ratios_of_rounds(capsys):
    """The median of the rounds' ratios is not the ratio of the medians."""
    figures = {read_scaling._name(row, 1): runs(1000, 2000, 4000) for row in read_scaling.ROWS}
    figures |= {read_scaling._name(row, 5): runs(5000, 6000, 16000) for row in read_scaling.ROWS}

    read_scaling.show({"options": {"nodes": [1, 5]}, "figures": figures})

    lines = capsys.readouterr().out.splitlines()
    assert "| level | sent to | 1 node | 5 nodes | 5 / 1 |" in lines
    assert "| `local` | all nodes | 2,000 (1,000 to 4,000) | 6,000 (5,000 to 16,000) | 4.00 (3.00 to 5.00) |" in lines
    assert "| `local` | all nodes | 100 % / 50 % | 100 % / 50 % |" in lines


@pytest.mark.parametrize(
    ("cell", "holding"),
    [
        ({}, [True, True, True]),
        ({"busiest": 0.8}, [False, True, True]),
        ({"busiest": 2.0}, [True, False, True]),
        ({"generator": 0.9}, [True, True, False]),
    ],
)
def test_one_cell_with_another_limit_than_the_share_fails_the_run(cell, holding):
    """Nodes that waited, a quota that didn't hold, or a generator that was busy."""
    assert [each.ok for each in read_scaling.judge({"good": runs(1), "other": runs(1, **cell)})] == holding
