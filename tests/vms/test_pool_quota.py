"""Tests `df` in a volume pool on Debian's kernel, which has XFS quotas."""

import json
from pathlib import Path

import pytest

from examples.lab.hosts import Host

pytestmark = pytest.mark.slow
SCRIPT = Path(__file__).with_name("pool_usage.py")
TOLERANCE = 2 << 20  # bytes


def test_df_in_a_volume_shows_only_data_as_used_and_limits_nothing(machine: Host) -> None:
    machine.boot()
    machine.run("modprobe", "-a", "loop", "xfs", timeout=600)
    output = machine.run("env", "PYTHONPATH=/opt/shoal", "python3", "-c", SCRIPT.read_text(), timeout=900)
    report = json.loads(output.splitlines()[-1])

    steps = report["steps"]
    assert steps["shrunk"]["free"] < steps["grown"]["free"]
    for name, shown in steps.items():
        assert shown["used"] == pytest.approx(report["data"], abs=TOLERANCE), name
        assert shown["free"] == pytest.approx(shown["pool_free"], abs=TOLERANCE), name
