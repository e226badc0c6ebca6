"""Tests that systemd keeps the network, the volume pool and the containers until shoald has handed its work over."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.images import BUSYBOX
from tests.harness.servers import dependency_wheels
from tests.harness.wait import until
from tests.vms.servers import GUEST_PYTHON_VERSION, ServerVm, bare_server_vms

pytestmark = pytest.mark.slow
TIMEOUT = 600  # seconds
VOLUMES_DIR = "/var/lib/shoal/volumes"
COMPOSE_FILE = """\
x-writer: &writer
  build: .
  command: [/busybox, sh, -c, "trap 'echo stopped >>/data/log; exit' TERM; /busybox sleep 1d & wait"]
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


def reboot(vm: ServerVm) -> None:
    boot_id = vm.boot_id()
    vm.succeeds("systemctl", "reboot")
    vm.wait(boot_id)


def wait_for_task(vm: ServerVm, service: str) -> None:
    is_running = f"shoal ps | grep {service}"
    until(lambda: vm.succeeds("sh", "-c", is_running), f"{service} runs on {vm.name}", timeout=TIMEOUT, every=5)


def test_reboot_moves_a_replicated_volume_and_resumes_the_rest(tmp_path: Path) -> None:
    wheels = str(dependency_wheels(GUEST_PYTHON_VERSION))
    with bare_server_vms(3, tmp_path) as (servers, vms):
        laptop = servers.laptop
        _, old, new = vms
        hosts = [f"root@{vm.ip}" for vm in vms]
        laptop.shoal("cluster", "create", "--managers", "1", "--wheels", wheels, *hosts, timeout=6 * TIMEOUT)
        laptop.shoal("swarm", "update", "--dispatcher-heartbeat", "30s")  # an emulated CPU misses heartbeats

        shutil.copy(BUSYBOX, laptop.directory)
        (laptop.directory / ".dockerignore").write_text("*\n!busybox\n")
        (laptop.directory / "Dockerfile").write_text("FROM scratch\nCOPY busybox /\n")
        (laptop.directory / "compose.yaml").write_text(COMPOSE_FILE)
        laptop.shoal("node", "update", "--availability", "pause", new.name)
        laptop.shoal("up", "--wait", "-p", "shop", timeout=TIMEOUT)
        laptop.shoal("node", "update", "--availability", "active", new.name)
        replica = f"{VOLUMES_DIR}/.copies/shop_data/copy.json"
        until(lambda: new.succeeds("test", "-e", replica), "the replica exists", timeout=TIMEOUT, every=5)

        reboot(old)
        journal = old.run("journalctl", "--boot=-1", "--output=cat")
        shutdown = journal[journal.rindex(SHUTDOWN_ORDER[0]) :]
        for later_step in LATER_STEPS:
            positions = [shutdown.find(step) for step in (*SHUTDOWN_ORDER, later_step)]
            assert positions == sorted(positions), shutdown
        wait_for_task(new, "shop_db")
        wait_for_task(old, "shop_files")
        assert new.run("cat", f"{VOLUMES_DIR}/shop_data/_data/log") == "stopped\n"
        assert old.run("cat", f"{VOLUMES_DIR}/shop_files/_data/log") == "stopped\n"
        assert "shop_data" not in old.run("ls", VOLUMES_DIR), "no data was set aside"

        with ThreadPoolExecutor() as pool:
            list(pool.map(reboot, vms))
        wait_for_task(old, "shop_files")
        assert old.run("cat", f"{VOLUMES_DIR}/shop_files/_data/log") == "stopped\n" * 2
        assert "Failed" not in laptop.shoal("stack", "ps", "shop")
