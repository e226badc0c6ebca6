"""Upgrades a server from Debian 12 to 13 under a running site. The client reaches it over SSH, and a script stands in for systemctl."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from common.host.requirements import REQUIREMENTS
from tests.harness.images import busybox_archive
from tests.harness.machine import run
from tests.harness.netns import Host, host
from tests.harness.servers import dependency_wheels
from tests.harness.wait import until
from tests.release.distributions import debian

CGROUP = f"/shoal-distribution-upgrade-{os.getpid()}"
SERVE = ("sh", "-c", "mkdir -p /www; echo ok >/www/index.html; exec httpd -f -p 80 -h /www")
RUNTIME_PACKAGES = " ".join(requirement.apt for requirement in REQUIREMENTS)
# The server has no route to a mirror, so everything is downloaded first. Shoal's packages look like leftover dependencies.
PREPARE_SCRIPT = rf"""
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
echo 'APT::Install-Recommends "false"; APT::AutoRemove::SuggestsImportant "false";' >/etc/apt/apt.conf.d/minimal
apt-get update
apt-get install --yes iproute2 openssh-server {RUNTIME_PACKAGES}
apt-mark auto {RUNTIME_PACKAGES} $(apt-mark showmanual | grep -E '^lib|^python3\.') # debootstrap marks everything as manual

printf '[global]\nno-index = yes\nfind-links = /wheels\ncompile = no\n' >/etc/pip.conf
mkdir -p /etc/shoal /root/.ssh
echo 'cgroup-parent = "{CGROUP}"' >/etc/shoal/shoald.toml
ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/laptop
cp /root/.ssh/laptop.pub /root/.ssh/authorized_keys
"""
DOWNLOAD_SCRIPT = """
sed -i s/bookworm/trixie/ /etc/apt/sources.list
apt-get update
apt-get full-upgrade --yes --download-only
"""
# The kernel is this machine's, so `shoald setup` must not raise its limits.
BOOT_SCRIPT = """
mount --bind -o ro /proc/sys/fs /proc/sys/fs
mkdir -p /run/sshd /run/systemd/system
if [ -e /etc/systemd/system/shoald.service ]; then /usr/local/sbin/systemctl start shoald; fi
"""


def manage_packages(root: Path, script: str) -> str:
    """Run a script in the root file system, where packages cannot change this machine's kernel settings or devices."""
    enter = 'mount -t proc -o ro proc "$1/proc"; exec chroot "$1" sh -ec "$2"'
    isolate = [
        "unshare",
        "--mount",
        "--pid",
        "--kill-child",
        "--fork",
        "env",
        "DEBIAN_FRONTEND=noninteractive",
        "PATH=/usr/sbin:/usr/bin",
    ]
    return run(*isolate, "sh", "-ec", enter, "sh", str(root), script, timeout=1800)


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    """Provide Debian 12 in memory, with an SSH server and without Shoal."""
    root = tmp_path / "root"
    root.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=8g,mode=755", "tmpfs", str(root))
    try:
        run("cp", "-aT", str(debian.ensure_base_rootfs("bookworm")), str(root), timeout=300)
        shutil.copy("/etc/resolv.conf", root / "etc")
        manage_packages(root, PREPARE_SCRIPT)
        for version in ("3.11", "3.13"):
            shutil.copytree(dependency_wheels(version), root / "wheels", dirs_exist_ok=True)
        shutil.copy(debian.REPO / "tests/harness/systemctl", root / "usr/local/sbin")
        yield root
    finally:
        run("umount", "--lazy", str(root))
        debian.remove_cgroup(CGROUP)


class Client:
    """Runs the checkout's client and a visitor's requests outside the server."""

    def __init__(self, root: Path, network: Host, machine: debian.Machine) -> None:
        self._machine = machine
        self._network = network
        self._directory = root.parent
        known_hosts = self._directory / "known_hosts"
        known_hosts.write_text(f"* {(root / 'etc/ssh/ssh_host_ed25519_key.pub').read_text()}")
        options = f"-F none -i {root}/root/.ssh/laptop -oUserKnownHostsFile={known_hosts} -oControlPath=none"
        ssh = self._directory / "ssh"
        ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} {options} "$@"\n')
        ssh.chmod(0o755)

    def shoal(self, *arguments: str, check: bool = True) -> str:
        environment = [f"PATH={self._directory}:{os.defpath}", f"HOME={self._directory}", f"PYTHONPATH={debian.REPO}"]
        enter = ["nsenter", f"--net={self._network.outside}", "env", "--ignore-environment", *environment]
        return run(*enter, sys.executable, "-P", "-m", "shoal", *arguments, stdin="", check=check, timeout=600)

    def restart_sshd(self) -> None:
        self._machine.run("start-stop-daemon", "--stop", "--oknodo", "--retry=60", "--pidfile=/run/sshd.pid")
        self._machine.run("/usr/sbin/sshd", "-o", "UsePAM=no")
        until(lambda: self._machine.run("ss", "-Htln", "sport = 22"), "sshd listens", every=0.5)

    def deploy_site(self) -> None:
        self.shoal("load", "--input", str(busybox_archive()))
        options = ["--publish=8080:80", "--label=shoal.web=http://shop.internal", "--label=shoal.web.port=80"]
        self.shoal("service", "create", "--name=web", "--quiet", "--no-resolve-image", *options, "busybox", *SERVE)
        until(self.is_site_up, "the site responds", every=0.5)

    def is_site_up(self) -> bool:
        """Request the route and the published port."""
        curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "10", "--header", "Host: shop.internal"]
        command = ["nsenter", f"--net={self._network.outside}", *curl, Host.address, f"{Host.address}:8080"]
        return subprocess.run(command, capture_output=True, check=False).stdout == b"ok\nok\n"

    def list_doctor_topics(self) -> set[str]:
        return set(self.shoal("doctor", "--format", "{{.Topic}}", check=False).split())


@contextmanager
def booted(root: Path) -> Iterator[Client]:
    with host() as network, debian.machine(root, network, keeps_changes=True) as machine:
        machine.run("sh", "-ec", BOOT_SCRIPT)
        client = Client(root, network, machine)
        client.restart_sshd()
        yield client


def test_site_survives_the_upgrade_from_debian_12_to_13(root: Path) -> None:
    manage_packages(root, DOWNLOAD_SCRIPT)
    with booted(root) as client:
        assert manage_packages(root, "apt-mark showauto python3.11") == "python3.11\n"
        client.shoal("cluster", "create", f"root@{Host.address}")
        client.deploy_site()
        containers = client.shoal("ps", "--quiet")

        manage_packages(root, "apt-get full-upgrade --yes --no-download; apt-get autoremove --yes --purge")
        client.restart_sshd()  # as its package would under systemd
        assert (root / "usr/bin/python3").readlink().name == "python3.13"
        assert manage_packages(root, "apt-mark showhold") == ""
        assert client.is_site_up()
        assert client.shoal("ps", "--quiet") == containers
        assert {"python", "libraries"} <= client.list_doctor_topics()

    with booted(root) as client:
        until(client.is_site_up, "the site responds after a reboot", timeout=120, every=0.5)
        assert client.list_doctor_topics() & {"python", "libraries", "programs"} == {"python"}
        containers = client.shoal("ps", "--quiet")

        assert "reinstall for Python 3.13" in client.shoal("cluster", "upgrade")
        assert client.is_site_up()
        assert client.shoal("ps", "--quiet") == containers
        assert len([*(root / "opt/shoal/backups").iterdir()]) == 1
        assert "python" not in client.list_doctor_topics()

        manage_packages(root, "apt-get autoremove --yes --purge python3.11")
        assert not (root / "usr/bin/python3.11").exists()

    with booted(root) as client:
        until(client.is_site_up, "the site responds without the old Python", timeout=120, every=0.5)
        assert client.shoal("cluster", "upgrade", "--dry-run").split()[-1] == "none"
