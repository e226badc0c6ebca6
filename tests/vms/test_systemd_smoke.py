"""The wheel works on the kind of host that users have: Debian 13 with systemd and cgroup v2. The gate runs this test."""

from pathlib import Path

import pytest

from common.version import VERSION
from tests.harness.wait import until
from tests.vms.installed import PORT, boot_systemd_vm
from tests.vms.test_installation import HTTPD_SCRIPT, IMPORT_IMAGE_SCRIPT, is_serving
from tests.vms.wheel_install import install

MEMORY_LIMIT = 64 << 20  # bytes


@pytest.mark.rerun(reason="downloads packages and boots an emulated machine")
def test_service_keeps_running_within_its_limit_when_systemd_restarts_shoald(tmp_path: Path) -> None:
    with boot_systemd_vm(tmp_path) as vm:
        assert vm.run("stat", "--file-system", "--format=%T", "/sys/fs/cgroup") == "cgroup2fs\n"
        install(vm, VERSION, tmp_path)
        vm.run("sh", "-ec", IMPORT_IMAGE_SCRIPT)
        options = ["--name", "web", "--publish", f"{PORT}:80", "--limit-memory", str(MEMORY_LIMIT)]
        vm.run("shoal", "service", "create", *options, "box", "sh", "-c", HTTPD_SCRIPT)
        until(lambda: is_serving(vm), "the published port responds", timeout=120, every=1)
        container = vm.run("shoal", "ps", "--quiet", "--no-trunc").strip()
        assert vm.run("cat", f"/sys/fs/cgroup/docker/{container}/memory.max") == f"{MEMORY_LIMIT}\n"

        vm.run("systemctl", "restart", "shoald")
        until(lambda: vm.succeeds("shoal", "service", "ls"), "the manager responds again", timeout=180, every=1)
        assert vm.run("shoal", "ps", "--quiet", "--no-trunc").strip() == container
        until(lambda: is_serving(vm), "the published port still responds", timeout=120, every=1)

        log = vm.run("journalctl", "--identifier", "shoald")
        assert "acquired leadership" in log, "a failed upgrade shows this log"
        assert '"shutdown-timeout"' not in log, "the printed settings would hide the cause of a crash"
