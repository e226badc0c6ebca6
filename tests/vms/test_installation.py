"""Tests a node's lifecycle under systemd: install, daemon restart, reboot, upgrade and removal."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from common.host.kernel_limits import KERNEL_LIMITS
from common.version import VERSION
from tests.harness.wait import until
from tests.vms.installed import HTTPD_SCRIPT, PORT, SystemdVm, boot_systemd_vm
from tests.vms.wheel_install import install

pytestmark = pytest.mark.slow
UPGRADE_VERSION = f"{VERSION.split('.dev')[0]}.post1"
IMPORT_IMAGE_SCRIPT = """
mkdir -p /tmp/image/bin
cp "$(command -v busybox)" /tmp/image/bin/
for applet in sh echo httpd sleep; do ln -s busybox /tmp/image/bin/$applet; done
tar -C /tmp/image -c . | shoal import - box
"""


@pytest.fixture(scope="module")
def systemd_vm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdVm]:
    with boot_systemd_vm(tmp_path_factory.mktemp("installed")) as vm:
        yield vm


def low_kernel_limits(systemd_vm: SystemdVm) -> list[str]:
    """Return the names of the kernel limits that are below Shoal's minimum, or whose module is not loaded."""
    script = "; ".join(f"cat {limit.path} 2>/dev/null || echo 0" for limit in KERNEL_LIMITS)
    values = systemd_vm.run("sh", "-c", script).split()
    return [limit.name for limit, value in zip(KERNEL_LIMITS, values, strict=True) if int(value) < limit.minimum]


def container_pid(systemd_vm: SystemdVm, name: str) -> str:
    return systemd_vm.run("shoal", "inspect", "--format", "{{.State.Pid}}", name).strip()


def web_cgroup_limits(systemd_vm: SystemdVm) -> list[str]:
    """Return memory.max and pids.max of the container `web`."""
    script = "cd /sys/fs/cgroup/docker/$(shoal inspect --format '{{.Id}}' web) && cat memory.max pids.max"
    return systemd_vm.run("sh", "-c", script).splitlines()


def test_install_restart_reboot_upgrade_and_remove(
    systemd_vm: SystemdVm, tmp_path_factory: pytest.TempPathFactory
) -> None:
    check_install(systemd_vm, tmp_path_factory.mktemp("first"))
    check_daemon_restart(systemd_vm)
    check_reboot(systemd_vm)
    check_upgrade(systemd_vm, tmp_path_factory.mktemp("newer"))
    check_removal(systemd_vm)


def check_install(systemd_vm: SystemdVm, directory: Path) -> None:
    assert low_kernel_limits(systemd_vm) == [limit.name for limit in KERNEL_LIMITS]
    install(systemd_vm, VERSION, directory)
    assert low_kernel_limits(systemd_vm) == []
    assert not systemd_vm.succeeds("systemctl", "is-enabled", "haproxy"), (
        "the HAProxy package's own service must be disabled"
    )
    assert "Missing" not in systemd_vm.run("shoald", "setup")
    systemd_vm.wait_for_manager()
    status = ["shoal", "node", "ls", "--format", "{{.Hostname}} {{.Status}}"]
    until(lambda: systemd_vm.run(*status) == "installed Ready\n", "the node has registered", timeout=120, every=1)
    systemd_vm.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
    systemd_vm.run(
        "shoal", "run", "--detach", "--name", "web", "--restart", "always", "--publish", f"{PORT}:80", "--memory", "64m",
        "--pids-limit", "20", "box", "sh", "-c", HTTPD_SCRIPT,
    )  # fmt: skip
    until(systemd_vm.is_serving, "the container serves requests", every=0.5)


def check_daemon_restart(systemd_vm: SystemdVm) -> None:
    """Check that reloading systemd and restarting or killing shoald leaves containers and their limits intact."""
    before = container_pid(systemd_vm, "web")
    systemd_vm.run("systemctl", "daemon-reload")
    systemd_vm.run("systemctl", "restart", "shoald")
    until(lambda: systemd_vm.succeeds("shoal", "info"), "shoald responds again", timeout=120, every=1)
    assert container_pid(systemd_vm, "web") == before
    assert web_cgroup_limits(systemd_vm) == [str(64 << 20), "20"]
    systemd_vm.run("systemctl", "kill", "--signal", "KILL", "--kill-whom", "main", "shoald")
    until(lambda: systemd_vm.succeeds("shoal", "info"), "systemd has restarted shoald", timeout=120, every=1)
    assert container_pid(systemd_vm, "web") == before


def check_reboot(systemd_vm: SystemdVm) -> None:
    before = systemd_vm.boot_id()
    systemd_vm.wait_for_manager()
    systemd_vm.run("shoal", "service", "create", "--name", "steady", "box", "sleep", "100000")
    systemd_vm.succeeds("systemctl", "reboot")
    systemd_vm.wait(before)
    assert low_kernel_limits(systemd_vm) == []
    until(systemd_vm.is_serving, "the container serves requests after the reboot", timeout=120, every=1)
    systemd_vm.wait_for_manager()
    running = ["shoal", "service", "ps", "--filter", "desired-state=running", "--format", "{{.CurrentState}}", "steady"]
    until(
        lambda: systemd_vm.run(*running).startswith("Running"),
        "the service is running after the reboot",
        timeout=120,
        every=1,
    )


def check_upgrade(systemd_vm: SystemdVm, directory: Path) -> None:
    before = container_pid(systemd_vm, "web")
    install(systemd_vm, UPGRADE_VERSION, directory)
    assert systemd_vm.run("shoald", "--version").split()[-1] == UPGRADE_VERSION
    systemd_vm.wait_for_manager()
    version = ["shoal", "node", "ls", "--format", "{{.EngineVersion}}"]
    until(lambda: UPGRADE_VERSION in systemd_vm.run(*version), "the node reports its new version", every=1)
    assert container_pid(systemd_vm, "web") == before
    assert systemd_vm.is_serving()


def check_removal(systemd_vm: SystemdVm) -> None:
    systemd_vm.run("shoal", "service", "rm", "steady")
    systemd_vm.run("shoal", "rm", "--force", "web")
    until(lambda: not systemd_vm.run("shoal", "ps", "--all", "--quiet"), "all containers are removed", every=1)
    systemd_vm.run("shoald", "setup", "--remove", "--yes")
    assert not systemd_vm.succeeds("systemctl", "cat", "shoald")
    assert not systemd_vm.succeeds("ls", "/etc/sysctl.d/10-shoal.conf")
    assert "shoal" not in systemd_vm.run("cut", "-d:", "-f1", "/etc/group").splitlines()
    assert systemd_vm.run("sh", "-c", "pgrep --list-full --full 'shoal[d]|con[m]on' || true") == ""
    assert "format.json" in systemd_vm.run("ls", "/var/lib/shoal")
