"""The wheel works on the kind of host that users have: Debian 13 with systemd and cgroup v2. This is the one VM test that CI runs."""

from pathlib import Path

from common.version import VERSION
from tests.harness.wait import until
from tests.vms.installed import PORT, machine
from tests.vms.test_installation import IMAGE, SERVE, install, served

MEMORY_LIMIT = 64 << 20  # bytes


def test_service_keeps_running_within_its_limit_when_systemd_restarts_shoald(tmp_path: Path) -> None:
    with machine(tmp_path) as vm:
        assert vm.run("stat", "--file-system", "--format=%T", "/sys/fs/cgroup") == "cgroup2fs\n"
        install(vm, VERSION, tmp_path)
        vm.run("sh", "-ec", IMAGE)
        options = ["--name", "web", "--publish", f"{PORT}:80", "--limit-memory", str(MEMORY_LIMIT)]
        vm.run("shoal", "service", "create", *options, "box", "sh", "-c", SERVE)
        until(lambda: served(vm), "the published port responds", timeout=120, every=1)
        container = vm.run("shoal", "ps", "--quiet", "--no-trunc").strip()
        assert vm.run("cat", f"/sys/fs/cgroup/docker/{container}/memory.max") == f"{MEMORY_LIMIT}\n"

        vm.run("systemctl", "restart", "shoald")
        until(lambda: vm.succeeds("shoal", "service", "ls"), "the manager responds again", timeout=180, every=1)
        assert vm.run("shoal", "ps", "--quiet", "--no-trunc").strip() == container
        until(lambda: served(vm), "the published port still responds", timeout=120, every=1)
