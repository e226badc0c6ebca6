"""Copies as they lie on their hosts: each database is started from a copy of that, beside the cluster."""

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
from tests.databases.ledger import LedgerEntry
from tests.databases.world import BANK_COMMAND, BankCluster, engine_of, volume_name

VOLUMES_DIR = "var/lib/shoal/volumes"
_REPLICAS_DIR = f"{VOLUMES_DIR}/.copies"
_ISOLATION_SCRIPT = 'mount -t tmpfs tmpfs /tmp && mount --bind "$0" /mnt && exec env DATA=/mnt "$@"'


class ReplicaChecker:
    def __init__(self, world: BankCluster) -> None:
        self._world = world
        self._seen: set[str] = set()

    def new(self) -> int:
        """How many copies were started that had not been looked at. Raises AssertionError where one is wrong."""
        return sum(self._look(name, place) for name in self._world.names for place in self._places(name))

    def _places(self, name: str) -> Iterator[Path]:
        for host in self._world.made.hosts:
            with suppress(LabError):  # it is off
                yield host.root / _REPLICAS_DIR / volume_name(name)

    def _look(self, name: str, place: Path) -> bool:
        kept = _read_replica_metadata(place)
        if not kept or kept["id"] in self._seen:
            return False
        with self._taken(place / "data") as folder:
            if folder is None or _read_replica_metadata(place) != kept:  # it became another one meanwhile
                return False
            self._seen.add(kept["id"])
            found = self._start(name, folder)
        wrong = [*self._world.history(name).missing(found, datetime.fromisoformat(kept["taken"]).timestamp())]
        assert not wrong, f"{name}, the copy of {kept['taken']} in {place}: {wrong}"
        return True

    def start(self, name: str, data: Path) -> LedgerEntry:
        """What the database finds in a folder of a host that nobody writes to. Raises LabError where the host went off."""
        with self._taken(data) as folder:
            if folder is None:
                raise LabError(f"{data} cannot be read")
            return self._start(name, folder)

    @contextmanager
    def _taken(self, data: Path) -> Iterator[Path | None]:
        folder = self._world.folder / "look"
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
        assert said.returncode == 0, f"{name} does not start from its copy: {said.stderr}"
        return LedgerEntry(run="", at=time.time(), **json.loads(said.stdout))


def _read_replica_metadata(place: Path) -> dict[str, Any]:
    """What it says of itself; nothing where it is not complete, or changes just now."""
    try:
        if [*place.glob("run-*/commit.json")]:
            return {}
        found: dict[str, Any] = json.loads((place / "copy.json").read_text())
        return found
    except OSError:
        return {}
