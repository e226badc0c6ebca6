"""Builds and caches the kernel, initramfs and root file system of the virtual machines from Debian packages.

The root file system has the packages of packaging/apt.txt, the lab's own, and Shoal's Python dependencies, but not Shoal itself
(see tree.py). The cache key covers all inputs, so any change triggers a rebuild.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

from cli.provision.build_metadata import read_pinned_requirements
from examples.lab.layout import LabError, VmConfig
from examples.lab.processes import run
from examples.lab.vms.accelerator import choose_accelerator
from examples.lab.vms.files import VmImage

PROJECT = Path(__file__).resolve().parents[3]
GUEST_FILES_DIR = Path(__file__).parent / "guest"
CACHE = Path("/var/tmp/shoal-lab-vms")
_SUITE = "bookworm"  # the release whose Python and crun Shoal targets
_KERNEL = "linux-image-cloud-amd64"
_PYTHON = "3.11"
_DISK_SIZE = "4G"  # sparse
# files of guest/ in the image; the rest ships with the source tree
_BAKED_FILES = ("initramfs", "inittab", "lab-start")
_PACKAGES = (
    "apparmor", "busybox-static", "ca-certificates", "conntrack", "curl", "e2fsprogs", "iperf3", "iputils-ping", "kmod", "netbase",
    "nfs-common", "nfs-kernel-server", "openssh-server", "python3", "tcpdump",
)  # fmt: skip
_DRIVERS = ("virtio_pci", "virtio_blk")
_TOOLS = {"debootstrap": "debootstrap", "mke2fs": "e2fsprogs", "qemu-img": "qemu-utils", "ssh-keygen": "openssh-client"}
_TOOLS |= {"qemu-system-x86_64": "qemu-system-x86", "busybox": "busybox-static"}


def prepare_vms(cache: Path, name: str, *, memory: int = 320, cpus: int = 1) -> VmConfig:
    """Return the VM configuration for the lab `name`, building the image if it is not cached. Raises LabError."""
    image, disks = ensure_image(cache), cache.absolute() / f"lab-{name}"
    own = VmImage(disks / "image")
    shutil.rmtree(disks, ignore_errors=True)
    shutil.copytree(image.folder, own.folder, copy_function=os.link)  # survives a newer image in the cache
    return VmConfig(
        image=str(own.folder), disks=str(disks), accelerator=choose_accelerator(image), memory=memory, cpus=cpus
    )


def missing_packages() -> list[str]:
    """Return the missing Debian packages that are required to build or start a machine."""
    path = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    return sorted({package for tool, package in _TOOLS.items() if shutil.which(tool, path=path) is None})


def find_cached_image(cache: Path = CACHE) -> VmImage | None:
    image = VmImage(cache / f"image-{_fingerprint()}")
    return image if image.folder.is_dir() else None


def ensure_image(cache: Path = CACHE) -> VmImage:
    """Return the image. If it is not cached, remove older ones and build it, in about two minutes. Raises LabError."""
    if image := find_cached_image(cache):
        return image
    if packages := missing_packages():
        raise LabError(
            f"virtual machines require additional packages: run apt-get install --no-install-recommends {' '.join(packages)}"
        )
    cache.mkdir(parents=True, exist_ok=True)
    for old in (*cache.glob("image-*"), *cache.glob("new-*")):
        shutil.rmtree(old)
    final, work = cache / f"image-{_fingerprint()}", cache / f"new-{os.getpid()}"
    try:
        _build_image(VmImage(work), work / "tree")
        work.rename(final)
    finally:
        shutil.rmtree(work, ignore_errors=True)
    return VmImage(final)


def _build_image(image: VmImage, tree: Path) -> None:
    image.folder.mkdir(mode=0o700)
    include = ",".join([*_debian_packages(), *_PACKAGES])
    log, mirror = image.folder / "debootstrap.log", run(str(PROJECT / "packaging/mirror")).strip()
    with log.open("wb") as file:
        command = [
            "debootstrap",
            "--variant=minbase",
            f"--include={include}",
            _SUITE,
            str(tree),
            mirror,
        ]
        if subprocess.run(command, stdout=file, stderr=file, stdin=subprocess.DEVNULL, check=False).returncode:
            raise LabError(f"debootstrap failed: {log.read_text(errors='replace')[-2000:]}")
    add_kernel(image, tree)
    _add_python(tree)
    add_ssh_keys(image, tree)
    _add_guest_files(tree)
    shutil.rmtree(tree / "var/cache/apt/archives")
    shutil.rmtree(tree / "var/lib/apt/lists")
    run("mke2fs", "-q", "-t", "ext4", "-E", "root_owner=0:0", "-d", str(tree), str(image.disk), _DISK_SIZE)
    shutil.rmtree(tree)


def add_kernel(image: VmImage, tree: Path) -> None:
    """Add the release's newest kernel. It is unpacked rather than installed, since its scripts would build their own initramfs."""
    inside = ["chroot", str(tree)]
    lines = run(*inside, "apt-cache", "depends", _KERNEL).splitlines()
    package = next(line.split()[1] for line in lines if line.strip().startswith("Depends: linux-image"))
    run(*inside, "sh", "-c", f"cd /tmp && apt-get -o APT::Sandbox::User=root -qq download {package}", timeout=300)
    deb = next((tree / "tmp").glob("*.deb"))
    run(*inside, "dpkg", "-x", f"/tmp/{deb.name}", "/tmp/kernel")
    deb.unlink()
    (tree / "tmp/kernel/boot" / f"vmlinuz-{package.removeprefix('linux-image-')}").rename(image.kernel)
    next((tree / "tmp/kernel").glob("**/lib/modules")).rename(tree / "usr/lib/modules")
    shutil.rmtree(tree / "tmp/kernel")
    release = next((tree / "lib/modules").iterdir()).name
    run(*inside, "depmod", release)
    drivers = run(*inside, "modprobe", "-S", release, "--show-depends", "-a", *_DRIVERS)
    write_initramfs(
        image, tree, list(dict.fromkeys(line.split()[1] for line in drivers.splitlines() if "insmod" in line))
    )


def write_initramfs(image: VmImage, tree: Path, modules: list[str]) -> None:
    work = image.folder / "initramfs.d"
    for folder in ("bin", "proc", "dev", "root"):
        (work / folder).mkdir(parents=True)
    shutil.copy(tree / "bin/busybox", work / "bin/busybox")
    shutil.copy(GUEST_FILES_DIR / "initramfs", work / "init")
    for module in modules:
        shutil.copy(tree / module.lstrip("/"), work)
    (work / "modules").write_text("".join(f"/{Path(module).name}\n" for module in modules))
    run(
        "sh",
        "-c",
        f"cd '{work}' && find . | busybox cpio -o -H newc 2>/dev/null | gzip -1 >'{image.initramfs}'",
    )
    shutil.rmtree(work)


def _add_python(tree: Path) -> None:
    """Install Shoal's dependencies as wheels for the guest's Python, and precompile them because the machines are slow."""
    wheel = ["--only-binary=:all:", f"--python-version={_PYTHON}", "--implementation=cp"]
    pip = [str(PROJECT / ".venv/bin/pip"), "install", "--quiet", "--disable-pip-version-check"]
    run(*pip, *wheel, "--target", str(tree / "opt/site"), *_dependencies(), timeout=600)
    (tree / "usr/lib/python3/dist-packages/lab.pth").write_text("/opt/site\n")  # child processes ignore PYTHONPATH
    run("chroot", str(tree), "python3", "-m", "compileall", "-q", "/opt/site", timeout=600)


def add_ssh_keys(image: VmImage, tree: Path) -> None:
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", str(image.key))
    ssh = tree / "etc/ssh"
    for other in ssh.glob("ssh_host_*"):
        other.unlink()
    host_key = ssh / "ssh_host_ed25519_key"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", str(host_key))
    image.known_hosts.write_text(f"* {host_key.with_suffix('.pub').read_text()}")
    home = tree / "root/.ssh"
    home.mkdir(mode=0o700, exist_ok=True)
    shutil.copy(image.key.with_suffix(".pub"), home / "authorized_keys")
    (ssh / "sshd_config").write_text(
        "HostKey /etc/ssh/ssh_host_ed25519_key\nPermitRootLogin prohibit-password\nPasswordAuthentication no\n"
        "UsePAM no\nUseDNS no\nAcceptEnv TERM\nMaxSessions 100\nMaxStartups 100\n"
    )


def _add_guest_files(tree: Path) -> None:
    (tree / "opt/shoal").mkdir()
    (tree / "var/lib/shoal").mkdir()
    shutil.copy(GUEST_FILES_DIR / "inittab", tree / "etc/inittab")
    shutil.copy(GUEST_FILES_DIR / "lab-start", tree / "etc/lab-start")
    (tree / "usr/local/bin/shoal").symlink_to("/opt/shoal/guest/shoal")
    (tree / "etc/fstab").write_text("")
    (tree / "etc/resolv.conf").write_text("")


def _debian_packages() -> list[str]:
    lines = (PROJECT / "packaging/apt.txt").read_text().splitlines()
    return [line for line in lines if line and not line.startswith("#")]


def _dependencies() -> list[str]:
    return read_pinned_requirements(PROJECT / "shoal")


def _fingerprint() -> str:
    parts = [*_debian_packages(), *_PACKAGES, *_dependencies(), _SUITE, _KERNEL, Path(__file__).read_text()]
    parts += [(GUEST_FILES_DIR / name).read_text() for name in _BAKED_FILES]
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:12]
