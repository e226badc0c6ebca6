"""Runs a VM that resembles a user's host: Debian 13 with its own kernel, systemd, AppArmor and the Shoal wheel.

The root file system comes from tests/release/distributions, and boots the same way as the lab's VMs.
"""

import hashlib
import os
import shlex
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from common.host.requirements import REQUIREMENTS
from examples.lab.processes import load_factor, read_log_tail
from examples.lab.vms import image
from examples.lab.vms.accelerator import EMULATION_KERNEL_ARGS, INSTRUCTION_CLOCK_OPTIONS, KVM, choose_accelerator
from examples.lab.vms.files import VmImage
from shoal.install.volume_pool import XFS_TOOLS
from tests.harness.machine import run
from tests.harness.ports import free_port
from tests.harness.wait import until
from tests.release.distributions import debian

CACHE = Path("/var/tmp/shoal-lab-vms")
PORT = 8080  # guest port that is forwarded to the host
HTTPD_SCRIPT = "echo served >/index.html; exec httpd -f -p 80 -h /"
_PACKAGES = ("apparmor", "curl", "kmod", "openssh-server", "policycoreutils", "selinux-policy-default", "udev")
_SELINUX = " security=selinux selinux=1"  # kernel arguments that enable the installed policy instead of AppArmor
_MEMORY = 768  # MiB
_DISK = "16G"  # sparse, and large enough to get a volume pool
_BOOT_TIMEOUT = 300.0  # seconds: without KVM, a busy host needs one or two minutes
# The VM installs only from a repository on its disk, which holds what `shoald setup` needs (at least HAProxy).
_REQUIRED_PACKAGES = [requirement.apt for requirement in (*REQUIREMENTS, XFS_TOOLS)]
_REPOSITORY_SCRIPT = """
apt-get -qq purge --yes haproxy
apt-get -qq clean
apt-get -qq install --yes --no-install-recommends --download-only "$@"
mkdir /opt/packages
cd /opt/packages
mv /var/cache/apt/archives/*.deb .
for package in *.deb; do
    dpkg-deb --field "$package"
    echo "Filename: ./$package"
    echo "Size: $(stat --format %s "$package")"
    echo "SHA256: $(sha256sum "$package" | cut -d ' ' -f 1)"
    echo
done >Packages
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/opt/packages ./' >/etc/apt/sources.list
"""
# QEMU drops the guest's outgoing connections, and so its DHCP server announces no gateway.
_NETWORK = "[Match]\nName=eth0\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\n"


def ensure_vm_image() -> VmImage:
    """Return the VM image, building it if necessary, which takes minutes. It may contain an outdated wheel."""
    root = debian.ensure_rootfs("trixie")
    parts = [Path(__file__), Path(image.__file__), image.GUEST_FILES_DIR / "initramfs", root / "opt/wheels/asked"]
    key = hashlib.sha256(
        b"\0".join([*(part.read_bytes() for part in parts), repr(_REQUIRED_PACKAGES).encode()])
    ).hexdigest()[:12]
    final, work = CACHE / f"systemd-{key}", CACHE / f"new-systemd-{os.getpid()}"
    if not final.exists():
        CACHE.mkdir(exist_ok=True)
        for old in CACHE.glob("systemd-*"):
            shutil.rmtree(old)
        try:
            _build_image(VmImage(work), root, work / "tree")
            work.rename(final)
        finally:
            shutil.rmtree(work, ignore_errors=True)
    return VmImage(final)


def _build_image(vm_image: VmImage, root: Path, tree: Path) -> None:
    vm_image.folder.mkdir(mode=0o700)
    run("cp", "--archive", str(root), str(tree), timeout=600)
    chroot = ["chroot", str(tree), "env", "DEBIAN_FRONTEND=noninteractive"]
    run(*chroot, "apt-get", "install", "--yes", "--no-install-recommends", *_PACKAGES, timeout=900)
    image.add_kernel(vm_image, tree)
    image.add_ssh_keys(vm_image, tree)
    run(*chroot, "sh", "-ec", _REPOSITORY_SCRIPT, "sh", *_REQUIRED_PACKAGES, timeout=600)
    run(*chroot, "groupdel", "shoal")
    (tree / "etc/systemd/network/eth0.network").write_text(_NETWORK)
    (tree / "etc/fstab").write_text("")
    (tree / "etc/resolv.conf").write_text("")
    (tree / "etc/hostname").write_text("installed\n")
    run(*chroot, "systemctl", "enable", "ssh", "systemd-networkd")
    run("mke2fs", "-q", "-t", "ext4", "-E", "root_owner=0:0", "-d", str(tree), str(vm_image.disk), _DISK, timeout=600)
    shutil.rmtree(tree)


def _command_timeout() -> float:
    return 600 * load_factor()


class SystemdVm:
    """A VM that runs commands over SSH as root, with Shoal's executables on the PATH."""

    def __init__(self, made: VmImage, folder: Path, *, selinux: bool = False) -> None:
        self._image = made
        self._extra_kernel_args = _SELINUX if selinux else ""
        self._ssh_port, self.port = free_port(), free_port()
        self._disk = folder / "disk.qcow2"
        self.console = folder / "console"
        run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", str(made.disk), str(self._disk))

    def processor_options(self) -> list[str]:
        if choose_accelerator(self._image) == KVM:
            return ["-accel", KVM, "-cpu", "max"]
        return list(INSTRUCTION_CLOCK_OPTIONS)

    def qemu_command(self) -> list[str]:
        kernel_args = [
            "console=ttyS0",
            "panic=-1",
            "net.ifnames=0",
            "init=/lib/systemd/systemd",
            *EMULATION_KERNEL_ARGS,
        ]
        forwards = f"hostfwd=tcp:127.0.0.1:{self._ssh_port}-:22,hostfwd=tcp:127.0.0.1:{self.port}-:{PORT}"
        return [
            "qemu-system-x86_64", "-M", "q35", *self.processor_options(), "-m", str(_MEMORY),
            "-nodefaults", "-display", "none", "-serial", f"file:{self.console}",
            "-kernel", str(self._image.kernel), "-initrd", str(self._image.initramfs),
            "-append", " ".join(kernel_args) + self._extra_kernel_args,
            "-drive", f"id=root,file={self._disk},format=qcow2,if=none,cache=unsafe", "-device", "virtio-blk-pci,drive=root",
            "-netdev", f"user,id=net,restrict=on,{forwards}", "-device", "virtio-net-pci,netdev=net,romfile=",
            "-device", "virtio-rng-pci",
        ]  # fmt: skip

    def command(self, *command: str) -> list[str]:
        options = {
            "BatchMode": "yes", "IdentitiesOnly": "yes", "IdentityFile": self._image.key, "ConnectTimeout": 60,
            "UserKnownHostsFile": self._image.known_hosts, "StrictHostKeyChecking": "yes", "LogLevel": "ERROR",
            "KexAlgorithms": "curve25519-sha256",  # the default is slow to emulate
        }  # fmt: skip
        ssh_options = [word for name, value in options.items() for word in ("-o", f"{name}={value}")]
        path = f"PATH={debian.SHOAL_BIN}:/usr/sbin:/usr/bin:/sbin:/bin"
        remote_command = shlex.join(["env", path, *command])
        return ["ssh", "-F", "none", *ssh_options, "-p", str(self._ssh_port), "root@127.0.0.1", "--", remote_command]

    def run(self, *command: str, stdin: str | None = None) -> str:
        return run(*self.command(*command), stdin=stdin, timeout=_command_timeout())

    def succeeds(self, *command: str) -> bool:
        result = subprocess.run(self.command(*command), capture_output=True, check=False, timeout=_command_timeout())
        return result.returncode == 0

    def boot_id(self) -> str:
        """Return the VM's boot ID, or "" while SSH login fails."""
        command = self.command("cat", "/proc/sys/kernel/random/boot_id")
        return run(*command, check=False, timeout=_command_timeout()).strip()

    def wait(self, old_boot_id: str = "") -> None:
        """Wait until the VM has a boot ID other than `old_boot_id` and systemd has finished starting."""
        until(lambda: self.boot_id() not in ("", old_boot_id), "SSH login succeeds", timeout=_BOOT_TIMEOUT, every=1)
        state = self.run("sh", "-c", "systemctl is-system-running --wait || systemctl status --failed --full || true")
        assert state == "running\n", state

    def wait_for_manager(self) -> None:
        """Wait for the manager, which starts later than containers and the Engine API."""
        until(lambda: self.succeeds("shoal", "node", "ls"), "the manager responds", timeout=_BOOT_TIMEOUT, every=5)

    def is_serving(self) -> bool:
        """Return whether a container that runs HTTPD_SCRIPT responds on the forwarded port."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/", timeout=20) as response:
                return bool(response.read() == b"served\n")
        except OSError:
            return False

    def copy(self, file: Path) -> str:
        """Copy a file into the VM and return its path there."""
        guest_path = f"/root/{file.name}"
        with file.open("rb") as data:
            subprocess.run(
                self.command("cp", "/dev/stdin", guest_path), stdin=data, check=True, timeout=_command_timeout()
            )
        return guest_path


@contextmanager
def boot_systemd_vm(directory: Path, *, selinux: bool = False) -> Iterator[SystemdVm]:
    vm = SystemdVm(ensure_vm_image(), directory, selinux=selinux)
    qemu = subprocess.Popen(vm.qemu_command(), stdin=subprocess.DEVNULL)
    try:
        vm.wait()
        yield vm
    except AssertionError as error:
        console = read_log_tail(vm.console, 80)  # shows a panic of the guest's kernel
        error.add_note(f"QEMU exit code: {qemu.poll()}; last console lines:\n{console}")
        raise
    finally:
        qemu.kill()
        qemu.wait()
