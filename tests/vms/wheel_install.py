"""Installs this source tree in a VM."""

import shutil
from pathlib import Path

from cli.provision.build_metadata import VERSION_MODULE, render_version_module
from tests.harness.machine import run
from tests.harness.wait import until
from tests.release.distributions import debian
from tests.release.distributions.debian import REPO
from tests.vms.installed import SystemdVm


def build_wheel(version: str, directory: Path) -> Path:
    """Build a wheel of this source tree with the given version."""
    tree = directory / "tree"
    shutil.copytree(
        REPO, tree, ignore=shutil.ignore_patterns(".*", "__pycache__", "node_modules", "tests", "bench"), symlinks=True
    )
    (tree / VERSION_MODULE).write_bytes(render_version_module(REPO, version))
    run(*debian.BUILD_WHEEL, "--wheel-dir", str(directory), str(tree), timeout=600)
    return next(directory.glob("shoal-*.whl"))


def install(systemd_vm: SystemdVm, version: str, directory: Path) -> None:
    """Install the wheel and run `shoald setup`, as docs/guides/install.md describes.

    pip runs outside the VM, in the root file system that the VM's disk was built from, because compiling the modules takes
    minutes under emulation.
    """
    archive = directory / "installed.tar"
    debian.pack_installed_files(build_wheel(version, directory), archive)
    unpack = 'rm -rf /opt/shoal/lib/python3*/site-packages/shoal* && tar --extract --directory=/opt/shoal --file="$1"'
    systemd_vm.run("sh", "-c", unpack, "sh", systemd_vm.copy(archive))
    systemd_vm.run("shoald", "setup", "--yes")
    until(lambda: systemd_vm.succeeds("shoal", "info"), "shoald responds", timeout=300, every=1)
    assert systemd_vm.run("systemctl", "is-active", "shoald") == "active\n"
