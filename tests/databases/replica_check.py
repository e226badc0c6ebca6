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
        self._world = world
        self._seen: set[str] = set()

    def new(self) -> int:
        """Verify all replicas not checked before and return their number. Raises AssertionError if one is invalid."""
        return sum(self._look(name, place) for name in self._world.names for place in self._places(name))

    def _places(self, name: str) -> Iterator[Path]:
        for host in self._world.made.hosts:
            with suppress(LabError):  # the host is powered off
                yield host.root / _REPLICAS_DIR / volume_name(name)

    def _look(self, name: str, place: Path) -> bool:
        kept = _read_replica_metadata(place)
        if not kept or kept["id"] in self._seen:
            return False
        with self._taken(place / "data") as folder:
            if folder is None or _read_replica_metadata(place) != kept:  # the replica changed during the copy
                return False
            self._seen.add(kept["id"])
            found = self._start(name, folder)
        wrong = [*self._world.history(name).missing(found, datetime.fromisoformat(kept["taken"]).timestamp())]
        assert not wrong, f"{name}: the replica taken at {kept['taken']} in {place} is invalid: {wrong}"
        return True

    def start(self, name: str, data: Path) -> LedgerEntry:
        """Start the database on a copy of an idle host directory and return its state. Raises LabError if the host is powered off."""
        with self._taken(data) as folder:
            if folder is None:
                raise LabError(f"cannot read {data}")
            return self._start(name, folder)

    @contextmanager
    def _taken(self, data: Path) -> Iterator[Path | None]:
        folder = self._world.folder / "replica-check"
        try:
            failed = subprocess.run(["cp", "-a", data, folder], capture_output=True, check=False).returncode
            yield None if failed else folder
        finally:
            shutil.rmtree(folder, ignore_errors=True)

    def _start(self, name: str, folder: Path) -> LedgerEntry:
        command = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            _ISOLATION_SCRIPT,
            folder,
            *self._world.environment,
            *BANK_COMMAND,
            engine_of(name),
            "check",
        ]
        said = subprocess.run(command, cwd=REPO, capture_output=True, text=True, check=False)
        assert said.returncode == 0, f"{name} failed to start from its replica: {said.stderr}"
        return LedgerEntry(run="", at=time.time(), **json.loads(said.stdout))


def _read_replica_metadata(place: Path) -> dict[str, Any]:
    """Return the replica's metadata, or {} if the replica is incomplete or being updated."""
    try:
        if [*place.glob("run-*/commit.json")]:
            return {}
        found: dict[str, Any] = json.loads((place / "copy.json").read_text())
        return found
    except OSError:
        return {}
