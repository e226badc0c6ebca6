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
HOST_MOUNTS = [
    directory for directory in ("/usr", "/lib", "/lib64", "/etc/passwd", "/etc/group") if Path(directory).exists()
]
_PROMOTION_LOG_MESSAGE = '"promoted replica to primary"'


class BankCluster:
    """Manages the bank services in `names`, each with the volume `volume_name(name)`. All hosts share `directory`."""

    def __init__(self, made: ClusterLab, folder: Path, names: Sequence[str], accounts: int, pace: float) -> None:
        self.lab = made
        self.directory = folder
        self.names = names
        self.environment = [f"ACCOUNTS={accounts}", f"PACE={pace}"]

    def deploy(self) -> None:
        (self.directory / "ledger").mkdir()
        self.lab.managers[0].shoal("swarm", "update", "--shared-paths", str(self.directory))
        file = self.directory / "compose.json"
        volume_spec = {"x-shoal": {"copies": 1, "failover_after": f"{FAILOVER_AFTER}s"}}
        services = {name: self._service(name) for name in self.names}
        file.write_text(
            json.dumps({"name": PROJECT, "services": services, "volumes": dict.fromkeys(self.names, volume_spec)})
        )
        self.lab.managers[0].shoal("up", "-d", "-f", str(file))

    def _service(self, name: str) -> dict[str, Any]:
        binds = (f"{self.directory}/ledger:/ledger", *self.binds)
        command = [*BANK_COMMAND, engine_of(name), name]
        return {
            "image": "busybox",
            "init": True,
            "restart": "always",
            "command": command,
            "volumes": [f"{name}:/data", *binds],
            "environment": self.environment,
        }

    binds = (f"{REPO}/{_BANK_PACKAGE_DIR}:/{_BANK_PACKAGE_DIR}:ro", *(f"{path}:{path}:ro" for path in HOST_MOUNTS))

    # Cluster state

    def volumes(self) -> dict[str, dict[str, Any]]:
        """Return the volumes, keyed by service name."""
        volumes = self.lab.cluster.first(lambda host: call_host_api(host, "/shoal/v1/cluster/volumes", timeout=5))
        return {name: volume for volume in volumes for name in self.names if volume["Name"] == volume_name(name)}

    def primary(self, name: str) -> Host:
        return self.lab.host(self.volumes()[name]["Home"])

    def has_replica(self, name: str, *, without: str = "", since: float = 0.0) -> bool:
        """Return whether a host other than `without` has a replica taken after `since`."""
        replicas = self.volumes()[name]["Copies"]
        return any(
            replica["Taken"] and _parse_timestamp(replica["Taken"]) > since and replica["Node"] != without
            for replica in replicas
        )

    # Ledgers

    def ledger(self, name: str) -> list[LedgerEntry]:
        return read_ledger(self.directory / "ledger" / name)

    def has_transfer_since(self, name: str, since: float) -> bool:
        """Return whether the bank has completed a transfer after `since`."""
        return any(line.at > since and line.count for line in read_last_entry(self.directory / "ledger" / name))

    def last_start_time(self, name: str) -> float:
        """Return the time of the bank's latest start."""
        return max((line.at for line in self.ledger(name) if line.counts is not None), default=0.0)

    def settle(self, timeout: float = 120) -> None:
        """Wait until every node is ready and every bank is completing transfers."""
        since, cluster = time.time(), self.lab.cluster
        cluster.until_ready(timeout=timeout)
        for name in self.names:
            cluster.until(
                lambda name=name: self.has_transfer_since(name, since), f"{name} completes a transfer", timeout=timeout
            )  # type: ignore[misc]

    def paused_fractions(self) -> dict[str, float]:
        """Return the fraction of daemon uptime for which containers were frozen for replication, per host and volume."""
        fractions = {}
        for host in self.lab.hosts:
            metrics = request_raw(Path(host.url.removeprefix("unix://")), "/metrics")[1].decode()
            started = float(re.findall(r"^shoal_worker_start_time_seconds (\S+)", metrics, re.M)[0])
            for name, seconds in re.findall(r'^shoal_volume_paused_seconds_total{volume="(.+)"} (\S+)', metrics, re.M):
                fractions[f"{host.name}, {name}"] = float(seconds) / (time.time() - started)
        return fractions

    def assert_ledgers_valid(self) -> None:
        """Raise AssertionError listing the violations in all ledgers, if any."""
        violations = [f"{name}: {violation}" for name in self.names for violation in self.check_ledger(name).violations]
        assert not violations, "\n".join(violations)

    def check_ledger(self, name: str) -> LedgerChecker:
        return LedgerChecker(self.ledger(name), self.promotions(name))

    def all_downtimes(self) -> list[float]:
        return [downtime for name in self.names for downtime in downtimes(self.ledger(name))]

    def promotions(self, name: str) -> list[Promotion]:
        """Return the replica promotions recorded in the hosts' logs."""
        logs = (host.log.read_text(errors="replace").splitlines() for host in self.lab.hosts)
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


def _parse_timestamp(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


@contextmanager
def bank_cluster(disk: Path, names: Sequence[str], accounts: int, pace: float) -> Iterator[BankCluster]:
    """Start a lab and deploy the banks. `disk` is a directory on a real disk, for the hosts' files and the ledgers."""
    with (
        TemporaryDirectory(dir=disk, prefix="shoal-banks-") as directory,
        lab(
            3, 0, disk=_BASE_DISK_SIZE + (_DISK_PER_DATABASE + 4000 * accounts) * len(names), disks=str(disk)
        ) as cluster_lab,
    ):
        cluster = BankCluster(cluster_lab, Path(directory), names, accounts, pace)
        cluster.deploy()
        yield cluster
