"""Verifies replicas by copying each from its host and starting the database on it, outside the cluster."""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from examples.lab.host import REPO
from examples.lab.layout import LabError
from tests.databases.bank_cluster import BANK_COMMAND, BankCluster, engine_of, volume_name
from tests.databases.ledger import LedgerEntry

VOLUMES_DIR = "var/lib/shoal/volumes"
_REPLICAS_DIR = f"{VOLUMES_DIR}/.copies"
_ISOLATION_SCRIPT = 'mount -t tmpfs tmpfs /tmp && mount --bind "$0" /mnt && exec env DATA=/mnt "$@"'


class ReplicaChecker:
    def __init__(self, world: BankCluster) -> None:
        self._cluster = world
        self._checked_ids: set[str] = set()

    def check_new_replicas(self) -> int:
        """Verify all replicas not checked before and return their number. Raises AssertionError if one is invalid."""
        return sum(
            self._check_replica(name, path) for name in self._cluster.names for path in self._replica_paths(name)
        )

    def _replica_paths(self, name: str) -> Iterator[Path]:
        for host in self._cluster.lab.hosts:
            with suppress(LabError):  # the host is powered off
                yield host.root / _REPLICAS_DIR / volume_name(name)

    def _check_replica(self, name: str, path: Path) -> bool:
        metadata = read_replica_metadata(path)
        if not metadata or metadata["id"] in self._checked_ids:
            return False
        with self._temporary_copy(path / "data") as directory:
            if directory is None or read_replica_metadata(path) != metadata:  # the replica changed during the copy
                return False
            self._checked_ids.add(metadata["id"])
            state = self._start_database(name, directory)
        violations = [
            *self._cluster.check_ledger(name).find_data_loss(
                state, datetime.fromisoformat(metadata["taken"]).timestamp()
            )
        ]
        assert not violations, f"{name}: the replica taken at {metadata['taken']} in {path} is invalid: {violations}"
        return True

    def read_state(self, name: str, data: Path) -> LedgerEntry:
        """Start the database on a copy of an idle host directory and return its state. Raises LabError if the host is powered off."""
        with self._temporary_copy(data) as directory:
            if directory is None:
                raise LabError(f"cannot read {data}")
            return self._start_database(name, directory)

    @contextmanager
    def _temporary_copy(self, data: Path) -> Iterator[Path | None]:
        directory = self._cluster.directory / "replica-check"
        try:
            failed = subprocess.run(["cp", "-a", data, directory], capture_output=True, check=False).returncode
            yield None if failed else directory
        finally:
            shutil.rmtree(directory, ignore_errors=True)

    def _start_database(self, name: str, directory: Path) -> LedgerEntry:
        command = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            _ISOLATION_SCRIPT,
            directory,
            *self._cluster.environment,
            *BANK_COMMAND,
            engine_of(name),
            "check",
        ]
        result = subprocess.run(command, cwd=REPO, capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"{name} failed to start from its replica: {result.stderr}"
        return LedgerEntry(run="", at=time.time(), **json.loads(result.stdout))


def read_replica_metadata(path: Path) -> dict[str, Any]:
    """Return the replica's metadata, or {} if the replica is incomplete or being updated."""
    try:
        if [*path.glob("run-*/commit.json")]:
            return {}
        metadata: dict[str, Any] = json.loads((path / "copy.json").read_text())
        return metadata
    except OSError:
        return {}
