"""Counts the writes that Redis loses when the network between three managers fails for longer than the failover timeout.

Redis and the volume have their default settings, so the writes exist only in memory. Nothing can fail over without a quorum.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

from bench.figure import BenchResult
from tests.databases.bank_cluster import HOST_MOUNTS
from tests.harness.lab import ClusterLab, call_host_api, lab, service_containers

OUTAGE_TIME = 65  # seconds
WRITE_COUNT = 48  # Redis saves fewer than 100 changes only once an hour
TIMEOUT = 300  # seconds
# Debian's redis-server is a link to this program.
_REDIS_SCRIPT = "ln -s /usr/bin/redis-check-rdb /redis-server; exec /redis-server --dir /data --protected-mode no"
_PROJECT = {
    "name": "site",
    "services": {
        "redis": {
            "image": "busybox",
            "restart": "always",
            "command": ["sh", "-c", _REDIS_SCRIPT],
            "volumes": ["data:/data", *(f"{path}:{path}:ro" for path in HOST_MOUNTS)],
        }
    },
    "volumes": {"data": {"x-shoal": {"copies": 1}}},
}


def main() -> Iterator[BenchResult]:
    with lab(3, 0, new=True) as testbed:
        file = testbed.folder.path / "site.json"
        file.write_text(json.dumps(_PROJECT))
        testbed.hosts[0].shoal("up", "-d", "-f", str(file), timeout=TIMEOUT)
        testbed.cluster.until(lambda: _has_replica(testbed), "a replica exists", timeout=TIMEOUT)
        _wait_for_redis(testbed)
        acknowledged = int(_call_redis(testbed, "-r", str(WRITE_COUNT), "INCR", "writes").split()[-1])

        testbed.cut("all", "all")
        time.sleep(OUTAGE_TIME)
        testbed.heal()
        resume_time = _wait_for_redis(testbed)

        lost = acknowledged - int(_call_redis(testbed, "GET", "writes") or 0)
        yield BenchResult(name="outage_lost_writes", value=lost, unit="writes", peer="sent", peer_value=acknowledged)
        yield BenchResult(name="outage_end_to_response", value=resume_time, unit="s")


def _has_replica(testbed: ClusterLab) -> bool:
    volumes = call_host_api(testbed.hosts[0], "/shoal/v1/cluster/volumes")
    return any(copy["Taken"] for volume in volumes for copy in volume.get("Copies", ()))


def _wait_for_redis(testbed: ClusterLab) -> float:
    return testbed.cluster.until(lambda: _call_redis(testbed, "PING") == "PONG", "Redis responds", timeout=TIMEOUT)


def _call_redis(testbed: ClusterLab, *arguments: str) -> str:
    """Return the response, or "" if Redis is not running. Raises LabError."""
    for host in testbed.hosts:
        for container in service_containers(host, "site_redis"):
            return host.docker("exec", container, "/usr/bin/redis-cli", *arguments).strip()
    return ""
