"""Tests that systemd keeps the network, the volume pool and the containers until shoald has handed its work over."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from common.version import VERSION
from examples.lab.layout import Blueprint
from tests.harness.images import busybox_archive
from tests.harness.lab import ClusterLab, call_host_api, lab
from tests.harness.wait import until
from tests.vms.installed import ensure_vm_image
from tests.vms.servers import ServerVm
from tests.vms.wheel_install import install

pytestmark = pytest.mark.slow
TIMEOUT = 600  # seconds
VOLUMES_DIR = "/var/lib/shoal/volumes"
COMPOSE_FILE = """\
x-writer: &writer
  image: busybox
  command: [sh, -c, "trap 'echo stopped >>/data/log; exit' TERM; sleep 1d & wait"]
  deploy: {placement: {constraints: [node.role==worker]}}
services:
  db: {<<: *writer, volumes: ["data:/data"]}
  files: {<<: *writer, volumes: ["files:/data"]}
volumes:
  data: {x-shoal: {copies: 1, every: 1h, failover_after: 1h}}
  files:
"""
SHUTDOWN_ORDER = (
    "Stopping shoald.service",
    "volume handover completed",
    "host is shutting down, stopping containers",
    "Stopped shoald.service",
)
LATER_STEPS = ("Stopping systemd-networkd.service", "Unmounting var-lib-shoal-volumes.mount")


@pytest.fixture
def hosts() -> Iterator[ClusterLab]:
    with lab(managers=1, workers=1) as started:
        started.cluster.ask("swarm", "update", "--dispatcher-heartbeat", "30s")  # an emulated CPU misses heartbeats
        yield started


@pytest.fixture
def server(hosts: ClusterLab, tmp_path: Path) -> Iterator[ServerVm]:
    """Provide a second worker, which is a VM."""
    vm = ServerVm(hosts, ensure_vm_image(), tmp_path / "vm", Blueprint(managers=1, workers=2).hosts()[-1])
    with vm.powered_on():
        vm.connect_to_lab()
        install(vm, VERSION, tmp_path)
        vm.run("shoal", "load", "--input", vm.copy(busybox_archive()))
        token = hosts.cluster.ask("swarm", "join-token", "--quiet", "worker").strip()
        # On a busy machine, the command times out and the join continues.
        join = ("shoal", "swarm", "join", "--token", token, "--advertise-addr", vm.ip, hosts.managers[0].ip)
        until(lambda: len(hosts.cluster.nodes()) == 3 or vm.succeeds(*join), "the VM joins", timeout=TIMEOUT, every=5)
        hosts.cluster.until_ready(3, timeout=TIMEOUT)
        yield vm


def test_reboot_moves_a_replicated_volume_and_resumes_the_rest(
    hosts: ClusterLab, server: ServerVm, tmp_path: Path
) -> None:
    cluster = hosts.cluster
    manager, other = hosts.hosts
    (tmp_path / "compose.yaml").write_text(COMPOSE_FILE)
    cluster.ask("node", "update", "--availability", "pause", other.name)
    manager.shoal("up", "--wait", "-f", str(tmp_path / "compose.yaml"), "-p", "shop", timeout=TIMEOUT)
    cluster.ask("node", "update", "--availability", "active", other.name)
    replica = other.disk / "shoal/volumes/.copies/shop_data/copy.json"
    until(replica.exists, "the replica exists", timeout=TIMEOUT, every=1)

    boot_id = server.boot_id()
    server.succeeds("systemctl", "reboot")
    server.wait(boot_id)
    journal = server.run("journalctl", "--boot=-1", "--output=cat")
    shutdown = journal[journal.rindex(SHUTDOWN_ORDER[0]) :]
    for later_step in LATER_STEPS:
        positions = [shutdown.find(step) for step in (*SHUTDOWN_ORDER, later_step)]
        assert positions == sorted(positions), shutdown

    def list_states() -> list[str]:
        return sorted(task["Status"]["State"] for task in call_host_api(manager, "/tasks"))

    expected = ["running", "running", "shutdown", "shutdown"]
    until(
        lambda: list_states() == expected, lambda: f"both tasks are replaced: {list_states()}", timeout=TIMEOUT, every=1
    )
    assert (other.disk / "shoal/volumes/shop_data/_data/log").read_text() == "stopped\n"
    assert server.run("cat", f"{VOLUMES_DIR}/shop_files/_data/log") == "stopped\n"
    assert "shop_data" not in server.run("ls", VOLUMES_DIR), "no data was set aside"
