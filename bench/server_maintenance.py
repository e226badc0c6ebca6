"""Measures what visitors notice of planned reboots and removals, with default settings."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.figure import BenchResult
from examples.lab.host import Host
from tests.apps.traffic import send_traffic
from tests.apps.visitors import Visitor
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.load import load
from tests.harness.machine import run_in_netns

TIMEOUT = 300  # seconds
QUIET_TIME = 70  # seconds after the outage; longer than the default failover_after
HOSTNAME = "shop.internal"
HEALTH_PORT = 8404
BALANCER_PORT = 8080
BALANCER_FALL_TIME = 6  # seconds in which a default HAProxy notices a change of a server's health
BALANCER_CONFIG = f"""
listen nodes
    bind 127.0.0.1:{BALANCER_PORT}
    timeout connect 5s
    timeout client 50s
    timeout server 50s
    option httpchk GET /health
"""
SITE: dict[str, object] = {
    "image": "busybox",
    "pull_policy": "never",
    "restart": "always",
    "init": True,
    "command": ["sh", "-c", "mkdir -p /data; echo ok >/data/index.html; exec httpd -f -h /data"],
    "x-shoal": {"web": f"http://{HOSTNAME}:80"},
}


def main() -> Iterator[BenchResult]:
    yield from measure_load_balancer()
    yield measure_reboots_after_manager_outage()


def measure_load_balancer() -> Iterator[BenchResult]:
    """Reboot and remove a worker behind HAProxy. It has no task, so no handover delays either."""
    with lab(1, 1) as testbed:
        manager, worker = testbed.hosts
        manager.shoal("web", "update", "--health-port", str(HEALTH_PORT))
        _deploy(testbed, {"services": {"web": SITE | _place_on("manager")}})

        events: dict[str, Callable[[], object]] = {
            "reboot": partial(_reboot, testbed, worker),
            "removal": partial(worker.shoal, "swarm", "leave"),
        }
        request = f"GET / HTTP/1.0\r\nHost: {HOSTNAME}"
        for name, event in events.items():
            for host in testbed.hosts:
                _wait_for_page(testbed, host.ip)
            with (
                _load_balancer(testbed),
                load(testbed, BALANCER_PORT, hosts=["127.0.0.1"], concurrency=2, pause=0.1, request=request) as sent,
            ):
                event()
                time.sleep(BALANCER_FALL_TIME)
            failed = len(sent.failed_at)
            yield BenchResult(
                name=f"balanced_{name}_failed", value=failed, unit="req", peer="sent", peer_value=sent.count
            )


def measure_reboots_after_manager_outage() -> BenchResult:
    """Reboot the node with a volume's replica, and then shut down its primary."""
    with lab(1, 2, boot_ids=True) as testbed:
        manager = testbed.managers[0]
        site = SITE | _place_on("worker") | {"volumes": ["data:/data"]}
        _deploy(testbed, {"services": {"web": site}, "volumes": {"data": {"x-shoal": {"copies": 1}}}})
        primary = _wait_for_replica(testbed)
        [replica] = (host for host in testbed.workers if host.name != primary.name)

        manager.shut_down(TIMEOUT)
        promises = replica.root / "var/lib/shoal/session/promises"
        testbed.cluster.until(promises.exists, "the replica's node has granted a peer lease", timeout=TIMEOUT)
        manager.start()
        testbed.cluster.until_ready(timeout=TIMEOUT)
        time.sleep(QUIET_TIME)

        _reboot(testbed, replica)
        _wait_for_page(testbed, manager.ip)
        outside = Path(f"/proc/{testbed.rack.require_init().pid}/ns/net")
        visitor = Visitor(lambda: manager.ip, HOSTNAME, 80)
        with send_traffic(partial(run_in_netns, outside, visitor.read_page)) as traffic:
            testbed.cluster.until(lambda: traffic.success_times, "a request has succeeded")
            primary.shut_down(TIMEOUT)
            stopped_at = time.monotonic()
            testbed.cluster.until(lambda: traffic.success_times[-1] > stopped_at, "the page loads", timeout=TIMEOUT)
    return BenchResult(name="reboot_pause_after_manager_outage", value=traffic.longest_pause, unit="s")


def _place_on(role: str) -> dict[str, object]:
    return {"deploy": {"placement": {"constraints": [f"node.role=={role}"]}}}


def _deploy(testbed: ClusterLab, project: dict[str, object]) -> None:
    file = testbed.folder.path / "shop.json"
    file.write_text(json.dumps({"name": "shop", **project}))
    testbed.managers[0].shoal("up", "--wait", "-f", str(file), timeout=TIMEOUT)


def _reboot(testbed: ClusterLab, host: Host) -> None:
    host.shut_down(TIMEOUT)
    host.start()
    testbed.cluster.until_ready(timeout=TIMEOUT)


def _wait_for_page(testbed: ClusterLab, address: str) -> None:
    curl = ("curl", "-sSf", "--noproxy", "*", "--max-time", "5", "-H", f"Host: {HOSTNAME}", f"http://{address}/")
    testbed.cluster.until(partial(testbed.outside, *curl), "the page loads", timeout=TIMEOUT)


def _wait_for_replica(testbed: ClusterLab) -> Host:
    """Wait for the volume's first sync, and return its primary."""
    list_volumes = partial(call_host_api, testbed.managers[0], "/shoal/v1/cluster/volumes")

    def is_replicated() -> bool:
        return any(copy["Taken"] for volume in list_volumes() for copy in volume.get("Copies", ()))

    testbed.cluster.until(is_replicated, "the replica exists", timeout=TIMEOUT)
    return testbed.host(list_volumes()[0]["Home"])


@contextmanager
def _load_balancer(testbed: ClusterLab) -> Iterator[None]:
    servers = (f"    server {host.name} {host.ip}:80 check port {HEALTH_PORT}\n" for host in testbed.hosts)
    config = testbed.folder.path / "balancer.cfg"
    config.write_text(BALANCER_CONFIG + "".join(servers))

    network = f"--net=/proc/{testbed.rack.require_init().pid}/ns/net"
    with subprocess.Popen(["nsenter", network, "haproxy", "-q", "-db", "-f", str(config)]) as process:
        try:
            _wait_for_page(testbed, f"127.0.0.1:{BALANCER_PORT}")
            yield
        finally:
            process.kill()
