"""Shows that each invariant can fail, by running a copy of Shoal that has a bug."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from examples.lab.host import REPO
from tests.databases.life.invariants import Invariant

_PACKAGES = "cli", "common", "examples", "manager", "shoal", "tests", "worker"


class InjectedBug(NamedTuple):
    overrides: dict[str, str]  # code to append, by file
    servers: int
    steps: str
    problem: str  # part of the violation's message


# A power failure is repeated, because one that directly follows a sync loses nothing.
BUGS = {
    Invariant.NO_PLANNED_LOSS: InjectedBug(
        {
            "manager/scheduling/scheduler/evacuation.py": "select_evacuation_target = lambda *_: ''",
            "manager/loops/volumes/volume_failover.py": "OUTAGE_TIMEOUT_FACTOR = 1",
            "worker/storage/replication/replicator.py": "VolumeReplicator.sync_stopped_volume = lambda *_: asyncio.sleep(0)",
        },
        3,
        "slow_reboot",
        "are missing",
    ),
    Invariant.HANDOVER: InjectedBug(
        {"manager/scheduling/scheduler/evacuation.py": "must_evacuate_task = lambda *_: False"},
        2,
        "reboot leader",
        "runs only",
    ),
    Invariant.LOSS_REPORTED: InjectedBug(
        {"worker/storage/replication/roles.py": "_find_divergence = lambda *_: None"},
        2,
        "restore",
        "are missing, but got []",
    ),
    Invariant.DATA_KEPT: InjectedBug(
        {"worker/volumes/local.py": "LocalVolumeStore.rename_stale_volume = lambda self, name, _: self.discard(name)"},
        3,
        "power_failure; power_failure",
        "survived the event",
    ),
    Invariant.MEMORY_KEPT: InjectedBug(
        {"worker/storage/fencing/deadline_file.py": "has_recorded_epochs = lambda _: False"},
        3,
        "outage primary 30",
        "the store has lost",
    ),
    Invariant.BACKUP_RESTORES: InjectedBug(
        {"worker/storage/backups/selection.py": "find_restore_candidates = lambda snapshots, _: snapshots[:1]"},
        2,
        "back_up",
        "the restored volume lacks",
    ),
    Invariant.STATUS_TRUE: InjectedBug(
        {"manager/findings/finder.py": "order_findings = lambda _: []"},
        2,
        "full_disk replica",
        "has failed, but got",
    ),
    Invariant.REDUNDANCY: InjectedBug(
        {"worker/storage/backups/repo_sync.py": "_copy_file = lambda *_: asyncio.sleep(0)"},
        2,
        "replace_lost",
        "have all 1 backups",
    ),
}


@pytest.mark.parametrize("invariant", Invariant, ids=lambda invariant: invariant.name.lower())
def test_injected_bug_violates_invariant(invariant: Invariant, tmp_path: Path) -> None:
    bug = BUGS[invariant]
    for package in _PACKAGES:
        shutil.copytree(REPO / package, tmp_path / package, ignore=shutil.ignore_patterns("node_modules"))
    for file, code in bug.overrides.items():
        (tmp_path / file).write_text(f"{(REPO / file).read_text()}\n{code}\n")

    options = "--servers", str(bug.servers), "--replay", bug.steps
    command = [sys.executable, "-m", "tests.databases.operations", "life", *options]
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    _, _, problem = result.stderr.partition(f"violated '{invariant}': ")
    assert "step 1:" in result.stdout, result.stderr
    assert bug.problem in problem, result.stdout + result.stderr
    print(problem)
