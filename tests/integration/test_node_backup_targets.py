"""Tests backups stored on the cluster's own nodes: every node gets them, even after an outage, and plain restic can read them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster import LONG_HEARTBEAT_FLAGS, DaemonCluster, daemon_cluster
from tests.harness.daemon import Daemon
from tests.harness.machine import run
from tests.harness.wait import until
from worker.storage.backups.repo_sync import RETRY_DELAY


@pytest.fixture
def made() -> Iterator[DaemonCluster]:
    with daemon_cluster(1, 2, *LONG_HEARTBEAT_FLAGS) as formed:
        yield formed


def repository_files(one: Daemon, kind: str = "snapshots") -> set[str]:
    folder = one.root / "backups/repositories/spare" / kind
    return {file.name for file in folder.rglob("*") if file.is_file()} if folder.exists() else set()


def back_up_volume(one: Daemon, *options: str) -> str:
    done = one.shoal("volume", "backup", "data", "--to", "spare", "--on", one.ask("/info")["Swarm"]["NodeID"], *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_backups_are_replicated_to_all_target_nodes(made: DaemonCluster) -> None:
    manager, first, second = made.daemons
    manager.ask("/volumes/create", "POST", body={"Name": "data"})
    place = Path(manager.ask("/volumes/data")["Mountpoint"])
    (place / "file").write_text("here\n")
    added = manager.shoal("volume", "target", "add", "spare", f"nodes:{made.node_id(first)},{made.node_id(second)}")
    key = added.stdout.strip()
    assert (added.returncode, len(key), "WARNING" in added.stderr) == (0, 43, False), added.stderr
    listed = json.loads(manager.shoal("volume", "target", "ls", "--json").stdout)
    assert listed["Repository"].startswith("nodes:")

    back_up_volume(manager)
    assert len(repository_files(first)) == 1
    for kind in ("keys", "data", "index", "snapshots"):
        assert repository_files(first, kind) == repository_files(second, kind) != set()
    repository = str(second.root / "backups/repositories/spare")
    assert "no errors were found" in run(
        "env", f"RESTIC_PASSWORD={key}", "restic", "-r", repository, "--no-cache", "--no-lock", "check", "--read-data"
    )

    second.kill()
    assert "Some nodes of the target missed this backup" in back_up_volume(manager)
    assert len(repository_files(first)) == 2
    second.start()
    until(
        lambda: repository_files(second) == repository_files(first),
        "the restarted node receives the missed backup",
        timeout=3 * RETRY_DELAY,
    )
    assert "no errors were found" in run(
        "env", f"RESTIC_PASSWORD={key}", "restic", "-r", repository, "--no-cache", "--no-lock", "check", "--read-data"
    )

    first.kill()
    restored = manager.shoal(
        "volume", "restore", "data", "--from", "spare", "--to", "before", "--on", made.node_id(manager)
    )
    assert restored.returncode == 0, restored.stderr
    assert (place.parents[1] / "before/_data/file").read_text() == "here\n"
