"""Tests a node's lifecycle under systemd: install, daemon restart, reboot, upgrade and removal."""

import shutil
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from common.host.kernel_limits import KERNEL_LIMITS
from common.version import VERSION
from tests.distributions import debian
from tests.distributions.debian import REPO
from tests.harness.machine import run
from tests.harness.wait import until
from tests.vms.installed import PORT, SystemdVm, boot_systemd_vm

pytestmark = pytest.mark.slow
UPGRADE_VERSION = f"{VERSION.split('.dev')[0]}.post1"
IMPORT_IMAGE_SCRIPT = """
mkdir -p /tmp/image/bin
cp "$(command -v busybox)" /tmp/image/bin/
for applet in sh echo httpd sleep; do ln -s busybox /tmp/image/bin/$applet; done
tar -C /tmp/image -c . | shoal import - box
"""
HTTPD_SCRIPT = "echo served >/index.html; exec httpd -f -p 80 -h /"


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SystemdVm]:
    with boot_systemd_vm(tmp_path_factory.mktemp("installed")) as made:
        yield made


def build_wheel(version: str, folder: Path) -> Path:
    """Build a wheel of this source tree with the given version."""
    tree = folder / "tree"
    shutil.copytree(
        REPO, tree, ignore=shutil.ignore_patterns(".*", "__pycache__", "node_modules", "tests", "bench"), symlinks=True
    )
    for name in ("pyproject.toml", "common/version.py"):
        file = tree / name
        file.write_text(file.read_text().replace(f'"{VERSION}"', f'"{version}"', 1))
    run(
        str(REPO / ".venv/bin/pip"), "wheel", "--quiet", "--no-deps", "--wheel-dir", str(folder), str(tree), timeout=600
    )
    return next(folder.glob("shoal-*.whl"))


def install(here: SystemdVm, version: str, folder: Path) -> None:
    """Install the wheel and run `shoald setup`, as docs/guides/install.md describes.

    pip runs outside the VM, in the root file system that the VM's disk was built from, because compiling the modules takes
    minutes under emulation.
    """
    archive = folder / "installed.tar"
    debian.pack_installed_files(build_wheel(version, folder), archive)
    unpack = 'rm -rf /opt/shoal/lib/python3*/site-packages/shoal* && tar --extract --directory=/opt/shoal --file="$1"'
    here.run("sh", "-c", unpack, "sh", here.copy(archive))
    here.run("shoald", "setup", "--yes")
    until(lambda: here.succeeds("shoal", "info"), "shoald responds", timeout=120, every=1)
    assert here.run("systemctl", "is-active", "shoald") == "active\n"


def low_kernel_limits(here: SystemdVm) -> list[str]:
    """Return the names of the kernel limits that are below Shoal's minimum."""
    values = here.run("cat", *(str(limit.path) for limit in KERNEL_LIMITS)).split()
    return [limit.name for limit, value in zip(KERNEL_LIMITS, values, strict=True) if int(value) < limit.minimum]


def is_serving(here: SystemdVm) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{here.port}/", timeout=20) as answer:
            return bool(answer.read() == b"served\n")
    except OSError:
        return False


def container_pid(here: SystemdVm, name: str) -> str:
    return here.run("shoal", "inspect", "--format", "{{.State.Pid}}", name).strip()


def web_cgroup_limits(here: SystemdVm) -> list[str]:
    """Return memory.max and pids.max of the container `web`."""
    show = "cd /sys/fs/cgroup/docker/$(shoal inspect --format '{{.Id}}' web) && cat memory.max pids.max"
    return here.run("sh", "-c", show).splitlines()


def test_install_restart_reboot_upgrade_and_remove(here: SystemdVm, tmp_path_factory: pytest.TempPathFactory) -> None:
    check_install(here, tmp_path_factory.mktemp("first"))
    check_daemon_restart(here)
    check_reboot(here)
    check_upgrade(here, tmp_path_factory.mktemp("newer"))
    check_removal(here)


def check_install(here: SystemdVm, folder: Path) -> None:
    assert low_kernel_limits(here) == [limit.name for limit in KERNEL_LIMITS]
    install(here, VERSION, folder)
    assert low_kernel_limits(here) == []
    assert not here.succeeds("systemctl", "is-enabled", "haproxy"), "the HAProxy package's own service must be disabled"
    assert "Missing" not in here.run("shoald", "setup")
    assert here.run("shoal", "node", "ls", "--format", "{{.Hostname}} {{.Status}}") == "installed Ready\n"
    here.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
    here.run(
        "shoal", "run", "--detach", "--name", "web", "--restart", "always", "--publish", f"{PORT}:80", "--memory", "64m",
        "--pids-limit", "20", "box", "sh", "-c", HTTPD_SCRIPT,
    )  # fmt: skip
    until(lambda: is_serving(here), "the container serves requests", every=0.5)


def check_daemon_restart(here: SystemdVm) -> None:
    """Check that reloading systemd and restarting or killing shoald leaves containers and their limits intact."""
    before = container_pid(here, "web")
    here.run("systemctl", "daemon-reload")
    here.run("systemctl", "restart", "shoald")
    until(lambda: here.succeeds("shoal", "info"), "shoald responds again", timeout=120, every=1)
    assert container_pid(here, "web") == before
    assert web_cgroup_limits(here) == [str(64 << 20), "20"]
    here.run("systemctl", "kill", "--signal", "KILL", "--kill-whom", "main", "shoald")
    until(lambda: here.succeeds("shoal", "info"), "systemd has restarted shoald", timeout=120, every=1)
    assert container_pid(here, "web") == before


def check_reboot(here: SystemdVm) -> None:
    before = here.boot_id()
    here.run("shoal", "service", "create", "--name", "steady", "box", "sleep", "100000")
    here.succeeds("systemctl", "reboot")
    here.wait(before)
    assert low_kernel_limits(here) == []
    until(lambda: is_serving(here), "the container serves requests after the reboot", timeout=120, every=1)
    running = ["shoal", "service", "ps", "--filter", "desired-state=running", "--format", "{{.CurrentState}}", "steady"]
    until(
        lambda: here.run(*running).startswith("Running"),
        "the service is running after the reboot",
        timeout=120,
        every=1,
    )


def check_upgrade(here: SystemdVm, folder: Path) -> None:
    before = container_pid(here, "web")
    install(here, UPGRADE_VERSION, folder)
    assert here.run("shoald", "--version").split()[-1] == UPGRADE_VERSION
    version = ["shoal", "node", "ls", "--format", "{{.EngineVersion}}"]
    until(lambda: UPGRADE_VERSION in here.run(*version), "the node reports its new version", every=1)
    assert container_pid(here, "web") == before
    assert is_serving(here)


def check_removal(here: SystemdVm) -> None:
    here.run("shoal", "service", "rm", "steady")
    here.run("shoal", "rm", "--force", "web")
    until(lambda: not here.run("shoal", "ps", "--all", "--quiet"), "all containers are removed", every=1)
    here.run("shoald", "setup", "--remove", "--yes")
    assert not here.succeeds("systemctl", "cat", "shoald")
    assert not here.succeeds("ls", "/etc/sysctl.d/10-shoal.conf")
    assert "shoal" not in here.run("cut", "-d:", "-f1", "/etc/group").splitlines()
    assert here.run("sh", "-c", "pgrep --list-full --full 'shoal[d]|con[m]on' || true") == ""
    assert "format.json" in here.run("ls", "/var/lib/shoal")
