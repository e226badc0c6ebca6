"""Cuts a virtual machine's power right after its replicas have acknowledged a sync. The guest loses everything that it has not flushed."""

import json
from pathlib import Path
from typing import Any

import pytest

from examples.lab.hosts import Host

pytestmark = pytest.mark.slow
RECEIVER = Path(__file__).with_name("replica_receiver.py")
DISABLE_PERIODIC_FLUSHES = """
modprobe -a loop xfs
mount -o remount,commit=3600 /dev/vda /
sysctl -q vm.dirty_writeback_centisecs=0 fs.xfs.xfssyncd_centisecs=360000
"""


def sync_and_cut_power(machine: Host, snapshot: str) -> Any:
    machine.boot()
    machine.run("touch", "/run/shoald.off", timeout=600)
    machine.stop()  # the daemon's own writes would commit the journal
    machine.run("sh", "-ec", DISABLE_PERIODIC_FLUSHES, timeout=600)
    output = machine.run("env", "PYTHONPATH=/opt/shoal", "python3", "-c", RECEIVER.read_text(), snapshot, timeout=900)
    machine.kill()
    return json.loads(output.splitlines()[-1])


def test_acknowledged_replicas_survive_a_power_cut_on_ext4_and_in_the_pool(machine: Host) -> None:
    before = sync_and_cut_power(machine, "initial")
    assert [sorted(replica) for replica in before["acknowledged"]] == [["initial", "snapshot", "table"]] * 2

    for snapshot in ("incremental", "last"):
        after = sync_and_cut_power(machine, snapshot)
        assert after["unflushed"] == [], "the power cut kept unflushed data, so it proves nothing"
        assert after["found"] == before["acknowledged"]
        before = after
