"""Backups recover from stale restic locks and respect live ones."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.daemon import Daemon
from tests.harness.wait import until

KEY = "secret"


@pytest.fixture
def repository(shoald: Daemon, tmp_path: Path) -> Path:
    """Return a repository with one backup of the volume `data`."""
    path = tmp_path / "repository"
    shoald.call_api("/volumes/create", "POST", body={"Name": "data"})
    first = shoald.shoal("volume", "backup", "data", "--to", str(path), "--key-file", "-", stdin=KEY)
    assert first.returncode == 0, first.stderr
    return path


def list_locks(repository: Path) -> list[Path]:
    return list((repository / "locks").glob("[0-9a-f]" * 64))


@contextmanager
def hold_exclusive_lock(repository: Path, node_id: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run restic as the given node. It locks the repository and then blocks while it opens a FIFO."""
    fifo = repository.parent / "fifo"
    os.mkfifo(fifo)
    as_node = [sys.executable, "-m", "worker.storage.backups.inside", str(os.getpid()), node_id, "", "", ""]
    restic = ["restic", "--no-cache", "-r", str(repository), "key", "passwd", "--new-password-file", str(fifo)]
    with subprocess.Popen([*as_node, *restic], env={**os.environ, "RESTIC_PASSWORD": KEY}) as process:
        try:
            until(lambda: list_locks(repository), "restic holds the lock")
            yield process
        finally:
            process.kill()


def test_backup_removes_lock_of_killed_process(shoald: Daemon, repository: Path) -> None:
    with hold_exclusive_lock(repository, shoald.call_api("/info")["ID"]) as process:
        process.kill()
        assert process.wait() == -signal.SIGKILL
    backup = shoald.shoal("volume", "backup", "data", "--to", str(repository))
    assert backup.returncode == 0, backup.stderr
    assert list_locks(repository) == []


def test_backup_keeps_recent_lock_of_another_node(shoald: Daemon, repository: Path) -> None:
    """The lock's PID does not exist on this node, as is usual for a live process on another node."""
    with hold_exclusive_lock(repository, "other-node"):
        pass
    locks = list_locks(repository)
    backup = shoald.shoal("volume", "backup", "data", "--to", str(repository))
    assert (backup.returncode, "is locked" in backup.stderr) == (1, True), backup.stderr
    assert list_locks(repository) == locks != []
