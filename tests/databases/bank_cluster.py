"""Runs banks (tests/databases/inside/bank.py) on replicated volumes, in a lab where each host has a separate file system on a real disk."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from examples.lab.host import REPO, Host
from tests.databases.ledger import LedgerChecker, LedgerEntry, Promotion, downtimes, read_last_entry, read_ledger
from tests.harness.api import request_raw
from tests.harness.lab import ClusterLab, call_host_api, lab

PROJECT = "bank"
FAILOVER_AFTER = 30  # seconds
_BASE_DISK_SIZE, _DISK_PER_DATABASE = 2 << 30, 200 << 20  # bytes; the latter includes data set aside after failovers
_BANK_PACKAGE_DIR = "tests/databases/inside"
BANK_COMMAND = ("/usr/bin/python3", "-B", "-m", "tests.databases.inside.bank")
_HOST_MOUNTS = [folder for folder in ("/usr", "/lib", "/lib64", "/etc/passwd", "/etc/group") if Path(folder).exists()]
_PROMOTION_LOG_MESSAGE = '"promoted replica to primary"'


class BankCluster:
    """Manages the bank services in `names`, each with the volume `volume_name(name)`. All hosts share `directory`."""

    def __init__(self, made: ClusterLab, folder: Path, names: Sequence[str], accounts: int, pace: float) -> None:
        self.made = made
        self.folder = folder
        self.names = names
        self.environment = [f"ACCOUNTS={accounts}", f"PACE={pace}"]

    def deploy(self) -> None:
        (self.folder / "ledger").mkdir()
        file = self.folder / "compose.json"
        wanted = {"x-shoal": {"copies": 1, "after": f"{FAILOVER_AFTER}s"}}
        services = {name: self._service(name) for name in self.names}
        file.write_text(
            json.dumps({"name": PROJECT, "services": services, "volumes": dict.fromkeys(self.names, wanted)})
        )
        self.made.managers[0].shoal("up", "-d", "-f", str(file))

    def _service(self, name: str) -> dict[str, Any]:
        binds = (f"{self.folder}/ledger:/ledger", *self.binds)
        command = [*BANK_COMMAND, engine_of(name), name]
        return {
            "image": "busybox",
            "init": True,
            "restart": "always",
            "command": command,
            "volumes": [f"{name}:/data", *binds],
            "environment": self.environment,
        }

    binds = (f"{REPO}/{_BANK_PACKAGE_DIR}:/{_BANK_PACKAGE_DIR}:ro", *(f"{place}:{place}:ro" for place in _HOST_MOUNTS))

    # Cluster state

    def volumes(self) -> dict[str, dict[str, Any]]:
        """Return the volumes, keyed by service name."""
        found = self.made.cluster.first(lambda host: call_host_api(host, "/shoal/v1/cluster/volumes", timeout=5))
        return {name: one for one in found for name in self.names if one["Name"] == volume_name(name)}

    def home(self, name: str) -> Host:
        return self.made.host(self.volumes()[name]["Home"])

    def has_copy(self, name: str, *, without: str = "", since: float = 0.0) -> bool:
        """Return whether a host other than `without` has a replica taken after `since`."""
        copies = self.volumes()[name]["Copies"]
        return any(
            copy["Taken"] and _parse_timestamp(copy["Taken"]) > since and copy["Node"] != without for copy in copies
        )

    # Ledgers

    def ledger(self, name: str) -> list[LedgerEntry]:
        return read_ledger(self.folder / "ledger" / name)

    def works(self, name: str, since: float) -> bool:
        """Return whether the bank has completed a transfer after `since`."""
        return any(line.at > since and line.count for line in read_last_entry(self.folder / "ledger" / name))

    def started(self, name: str) -> float:
        """Return the time of the bank's latest start."""
        return max((line.at for line in self.ledger(name) if line.counts is not None), default=0.0)

    def settle(self, timeout: float = 120) -> None:
        """Wait until every node is ready and every bank is completing transfers."""
        since, cluster = time.time(), self.made.cluster
        cluster.until_ready(timeout=timeout)
        for name in self.names:
            cluster.until(lambda name=name: self.works(name, since), f"{name} completes a transfer", timeout=timeout)  # type: ignore[misc]

    def stood_still(self) -> dict[str, float]:
        """Return the fraction of daemon uptime for which containers were frozen for replication, per host and volume."""
        found = {}
        for host in self.made.hosts:
            said = request_raw(Path(host.url.removeprefix("unix://")), "/metrics")[1].decode()
            began = float(re.findall(r"^shoal_worker_start_time_seconds (\S+)", said, re.M)[0])
            for name, seconds in re.findall(r'^shoal_volume_paused_seconds_total{volume="(.+)"} (\S+)', said, re.M):
                found[f"{host.name}, {name}"] = float(seconds) / (time.time() - began)
        return found

    def judge(self) -> None:
        """Raise AssertionError listing the violations in all ledgers, if any."""
        found = [f"{name}: {one}" for name in self.names for one in self.history(name).wrong]
        assert not found, "\n".join(found)

    def history(self, name: str) -> LedgerChecker:
        return LedgerChecker(self.ledger(name), self.takeovers(name))

    def stops(self) -> list[float]:
        return [stop for name in self.names for stop in downtimes(self.ledger(name))]

    def takeovers(self, name: str) -> list[Promotion]:
        """Return the replica promotions recorded in the hosts' logs."""
        logs = (host.log.read_text(errors="replace").splitlines() for host in self.made.hosts)
        lines = (json.loads(line) for log in logs for line in log if _PROMOTION_LOG_MESSAGE in line)
        return sorted(
            Promotion(_parse_timestamp(line["timestamp"]), _parse_timestamp(line["taken"]))
            for line in lines
            if line["volume"] == volume_name(name)
        )


def engine_of(name: str) -> str:
    return name.rstrip("0123456789")


def volume_name(name: str) -> str:
    return f"{PROJECT}_{name}"


def _parse_timestamp(moment: str) -> float:
    return datetime.fromisoformat(moment).timestamp()


@contextmanager
def bank_cluster(disk: Path, names: Sequence[str], accounts: int, pace: float) -> Iterator[BankCluster]:
    """Start a lab and deploy the banks. `disk` is a directory on a real disk, for the hosts' files and the ledgers."""
    with (
        TemporaryDirectory(dir=disk, prefix="shoal-banks-") as folder,
        lab(3, 0, disk=_BASE_DISK_SIZE + (_DISK_PER_DATABASE + 4000 * accounts) * len(names), disks=str(disk)) as made,
    ):
        found = BankCluster(made, Path(folder), names, accounts, pace)
        found.deploy()
        yield found
