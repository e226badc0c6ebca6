"""Tests the path from bare servers to a running application with real systemd, apt and cgroup v2."""

from pathlib import Path

import pytest

from tests.harness.load import load
from tests.harness.servers import dependency_wheels
from tests.harness.upgrades import run_upgrade, write_newer_client
from tests.harness.wait import until
from tests.vms.servers import GUEST_PYTHON_VERSION, bare_server_vms

pytestmark = pytest.mark.slow
INSTALL_TIMEOUT = 3600  # seconds: without KVM, pip alone takes many minutes
VOLUMES_DIR = "/var/lib/shoal/volumes"
# The service writes only when it is stopped. The cluster's only manager holds the replica, so failover is manual.
WRITER_COMPOSE_FILE = """\
services:
  db:
    build: .
    restart: always
    command: [/busybox, sh, -c, "trap 'echo >/data/stopped; exit' TERM; /busybox sleep 1d & wait"]
    stop_signal: SIGTERM
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.labels.database==yes]}}
volumes:
  data: {x-shoal: {copies: 1, failover_after: never}}
"""


def test_bare_vms_become_a_cluster_that_survives_a_reboot_and_an_upgrade(tmp_path: Path) -> None:
    wheels = str(dependency_wheels(GUEST_PYTHON_VERSION))
    with bare_server_vms(2, tmp_path) as (servers, vms):
        laptop, names = servers.laptop, {vm.name for vm in vms}
        hosts = [f"root@{vm.ip}" for vm in vms]
        print(laptop.shoal("cluster", "create", "--wheels", wheels, *hosts, timeout=INSTALL_TIMEOUT))  # noqa: T201
        for vm in vms:
            assert vm.run("systemctl", "is-enabled", "shoald") == "enabled\n"
            assert not vm.succeeds("systemctl", "is-enabled", "haproxy")

        manager, worker = vms
        (laptop.directory / "compose.override.yaml").write_text(WRITER_COMPOSE_FILE)
        (laptop.directory / ".env").write_text("COMPOSE_FILE=compose.yaml:compose.override.yaml")
        laptop.shoal("node", "update", "--label-add", "database=yes", worker.name)
        servers.deploy_web_service()
        laptop.shoal("node", "update", "--label-add", "database=yes", manager.name)
        until(lambda: servers.responding_nodes(vms[0].ip) == names, "both nodes respond", timeout=300, every=1)

        replica = f"{VOLUMES_DIR}/.copies/shop_data"
        until(
            lambda: manager.succeeds("test", "-e", f"{replica}/copy.json"), "the replica exists", timeout=600, every=5
        )

        boot_id = worker.boot_id()
        worker.succeeds("systemctl", "reboot")
        worker.wait(boot_id)
        until(lambda: servers.responding_nodes(worker.ip) == names, "both nodes respond again", timeout=600, every=1)
        until(lambda: "shop_db" in worker.run("shoal", "ps"), "the writer runs again", timeout=600, every=5)
        assert worker.run("stat", "--file-system", "--format=%T", VOLUMES_DIR) == "xfs\n"
        for vm, data in ((worker, f"{VOLUMES_DIR}/shop_data/_data"), (manager, f"{replica}/data")):
            used_mib = int(vm.run("df", "--output=used", "--block-size=1M", data).split()[-1])
            assert used_mib < 10, "df does not count the pool's ballast"
        replicated_at = int(manager.run("stat", "--format=%W", f"{replica}/data/stopped"))
        booted_at = int(worker.run("awk", "/^btime/ {print $2}", "/proc/stat"))
        assert 0 < replicated_at <= booted_at + 1, "the last write was replicated during the shutdown"

        # An emulated CPU misses heartbeats while it runs the upgrade's checks and pip.
        laptop.shoal("swarm", "update", "--dispatcher-heartbeat", "30s")

        # The new release works on the worker and crashes on the manager, so that systemd sees an upgrade and a revert.
        containers = [vm.run("shoal", "ps", "--quiet") for vm in vms]
        releases = [vm.run("readlink", "/opt/shoal/current") for vm in vms]
        client = write_newer_client(laptop, broken_on=vms[0].name)
        # Without the pause, the requests would take most of the emulated CPUs.
        with load(servers.lab, 8080, concurrency=1, timeout=60, pause=1, hosts=[vm.ip for vm in vms]) as requests:
            _, output = run_upgrade(client, "--wheels", wheels, "--timeout", "5m")
        assert "It was reverted, and is healthy again" in output
        assert "this release is broken" in output
        assert [vm.run("readlink", "/opt/shoal/current") in releases for vm in vms] == [True, False]
        assert [vm.run("shoal", "ps", "--quiet") for vm in vms] == containers
        assert requests.failures == {}
