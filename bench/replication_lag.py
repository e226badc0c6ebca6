"""Measures the replication lag of PostgreSQL under pgbench, and the throughput that replication costs.

Two databases with default settings run on one worker, and only one is replicated. pgbench loads them in turn, as fast as it can. The
lag is the age of the oldest write that the replica's disk lacks. The replica shares the machine's CPUs and disk with the database.
"""

from __future__ import annotations

import json
import os
import re
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.figure import BenchResult
from examples.lab.host import Host
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.api import request_raw
from tests.harness.lab import ClusterLab, lab

DISK = "/var/tmp"
SCALE, CLIENTS = 10, 4  # 150 MB of tables and indexes, which is more than shared_buffers
ROUNDS, ROUND_SECONDS = 3, 25
SAMPLE_INTERVAL = 0.1  # seconds
COPIES = {"replicated": 1, "plain": 0}
_PROGRAM = """
PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' '\\n' | tail -n 1):$PATH
as_postgres='/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups'
mkdir -p /data/db /shared/$0 && chown postgres /data/db /shared/$0
$as_postgres initdb -D /data/db --auth=trust --locale=C --no-sync
exec $as_postgres postgres -D /data/db -c listen_addresses= -k /shared/$0
"""


def main() -> Iterator[BenchResult]:
    with (
        TemporaryDirectory(dir=DISK, prefix="shoal-lag-") as directory,
        lab(1, 2, new=True, disk=6 << 30, disks=DISK) as testbed,
    ):
        databases = DatabasePair(testbed, Path(directory))
        lags: list[float] = []
        replicated, plain, paused, cpu = [], [], 0.0, 0.0
        for _ in range(ROUNDS):
            paused, cpu = paused - databases.paused_seconds(), cpu - databases.daemon_cpu_seconds()
            replicated.append(databases.run_pgbench("replicated", lags))
            paused, cpu = paused + databases.paused_seconds(), cpu + databases.daemon_cpu_seconds()
            databases.wait_for_replica()
            plain.append(databases.run_pgbench("plain", []))
    percentiles, percent = statistics.quantiles(lags, n=100), 100 / (ROUNDS * ROUND_SECONDS)
    yield BenchResult(name="replication_lag_p50", value=percentiles[49], unit="s")
    yield BenchResult(name="replication_lag_p99", value=percentiles[98], unit="s")
    yield BenchResult(
        name="replication_pgbench",
        value=statistics.mean(replicated),
        unit="tps",
        peer="unreplicated",
        peer_value=statistics.mean(plain),
    )
    yield BenchResult(name="replication_paused", value=paused * percent, unit="%")
    yield BenchResult(name="replication_cpu_both_nodes", value=cpu * percent, unit="% of a core")


class DatabasePair:
    """Deploys and fills the databases on construction. `shared` is a directory for their sockets."""

    def __init__(self, testbed: ClusterLab, shared: Path) -> None:
        self._lab, self._shared = testbed, shared
        self._primary, self._replica = testbed.host("worker1"), testbed.host("worker2")
        shared.chmod(0o755)
        testbed.managers[0].docker("node", "update", "--availability", "pause", self._replica.name)
        self._deploy(dict.fromkeys(COPIES, 0))
        for name in COPIES:
            self._fill(name)
        testbed.managers[0].docker("node", "update", "--availability", "active", self._replica.name)
        self._deploy(COPIES)
        self.wait_for_replica()

    def _deploy(self, copies: dict[str, int]) -> None:
        binds = [f"{self._shared}:/shared", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)]
        services = {
            name: {
                "image": "busybox",
                "command": ["sh", "-c", ". /shared/program", name],
                "restart": "always",
                "volumes": [f"{name}:/data", *binds],
                "deploy": {"placement": {"constraints": ["node.role==worker"]}},
            }
            for name in copies
        }
        volumes = {name: {"x-shoal": {"copies": count}} for name, count in copies.items()}
        (self._shared / "program").write_text(_PROGRAM)
        file = self._shared / "compose.json"
        file.write_text(json.dumps({"name": "lag", "services": services, "volumes": volumes}))
        self._lab.managers[0].shoal("up", "-d", "-f", str(file))

    def _fill(self, name: str) -> None:
        self._lab.cluster.until(
            lambda: not subprocess.call(self._client_command("pg_isready", name, "-q")),
            f"{name} accepts connections",
            timeout=120,
        )
        filled = subprocess.run(
            self._client_command("pgbench", name, "-iq", f"-s{SCALE}"), capture_output=True, text=True, check=False
        )
        assert not filled.returncode, filled.stderr
        subprocess.run(self._client_command("psql", name, "-qXc", "CHECKPOINT"), check=True)

    def _client_command(self, program: str, name: str, *arguments: str) -> list[str]:
        return ["env", f"PGHOST={self._shared / name}", "PGUSER=postgres", program, *arguments]

    def run_pgbench(self, name: str, lags: list[float]) -> float:
        """Return the transactions per second, and append samples of the lag to `lags`."""
        command = self._client_command("pgbench", name, "-n", f"-c{CLIENTS}", f"-T{ROUND_SECONDS}")
        started = time.time()
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as pgbench:
            while pgbench.poll() is None:
                lags.append(time.time() - max(self._snapshot_time(), started))
                time.sleep(SAMPLE_INTERVAL)
            return float(re.findall(r"^tps = (\S+)", pgbench.communicate()[0], re.M)[0])

    def wait_for_replica(self) -> None:
        """Wait until the replica has all writes so far, so that their sync does not disturb the next round."""
        since = time.time()
        self._lab.cluster.until(lambda: self._snapshot_time() > since, "the replica is current", timeout=300)

    def _snapshot_time(self) -> float:
        try:
            metadata = (self._replica.root / "var/lib/shoal/volumes/.copies/lag_replicated/copy.json").read_bytes()
        except FileNotFoundError:
            return 0.0
        return datetime.fromisoformat(json.loads(metadata)["taken"]).timestamp()

    def paused_seconds(self) -> float:
        metrics = request_raw(Path(self._primary.url.removeprefix("unix://")), "/metrics")[1].decode()
        return sum(map(float, re.findall(r"^shoal_volume_paused_seconds_total{.+} (\S+)", metrics, re.M)))

    def daemon_cpu_seconds(self) -> float:
        return _cpu_seconds_outside_containers(self._primary) + _cpu_seconds_outside_containers(self._replica)


def _cpu_seconds_outside_containers(host: Host) -> float:
    """Return the CPU time of the host's daemon and its helpers, including those that have exited."""
    ticks = 0
    for process in host.group.direct_processes():
        with suppress(FileNotFoundError, ProcessLookupError):
            fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")
