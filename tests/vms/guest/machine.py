"""Builds and boots a machine that runs one command in the checkout."""

import os
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

from examples.lab.host import REPO
from examples.lab.vms.accelerator import EMULATION_KERNEL_ARGS, INSTRUCTION_CLOCK_OPTIONS
from examples.lab.vms.files import VmImage
from examples.lab.vms.image import CACHE, write_initramfs
from tests.harness.machine import run
from tests.harness.skips import GATE_VARIABLE

_SUITE = "trixie"
_KERNEL = "linux-image-amd64"  # the cloud kernel has no 9p
_DRIVERS = ("virtio_pci", "virtio_blk", "ext4", "9pnet_virtio", "9p", "overlay")
_SHARED_DIRECTORIES = ("/etc", "/usr", str(REPO))
_INHERITED_VARIABLES = ("PATH", "GOMAXPROCS", "SSL_CERT_FILE", GATE_VARIABLE)
_STEP_TIMEOUT = 1800  # seconds


def build_image(directory: Path, command: list[str]) -> VmImage:
    """Return an image that holds only the kernel's modules, BusyBox, the script `init` and its inputs."""
    image = VmImage(directory)
    tree = directory / "tree"
    shutil.copytree(_ensure_kernel(), tree, symlinks=True, copy_function=os.link)
    for name in ("bin", "lib", "lib64", "sbin"):
        (tree / name).symlink_to(f"usr/{name}")
    (tree / "dev").mkdir()
    (tree / "vmlinuz").rename(image.kernel)
    write_initramfs(image, tree, _list_boot_modules(tree))

    environment = [f"{name}={os.environ[name]}" for name in _INHERITED_VARIABLES if name in os.environ]
    environment.append("CI=1")  # a test whose needs the guest lacks must fail
    (tree / "command").write_text(shlex.join(["/usr/bin/env", f"--chdir={REPO}", *environment, *command]))
    (tree / "shares").write_text("".join(f"share{n} {path}\n" for n, path in enumerate(_SHARED_DIRECTORIES)))
    shutil.copy(Path(__file__).with_name("init"), tree / "init")
    run("mke2fs", "-q", "-t", "ext4", "-d", str(tree), str(image.disk), "40G", timeout=_STEP_TIMEOUT)
    return image


def run_machine(image: VmImage) -> int:
    """Boot the image with its console on the standard output, and return the command's exit code."""
    status_file = image.folder / "status"
    kernel_arguments = ["console=ttyS0", "loglevel=1", "panic=-1", "init=/init", *EMULATION_KERNEL_ARGS]
    kernel_arguments.append("apparmor=0")  # this machine may lack the parser
    command = [
        "qemu-system-x86_64", "-M", "q35", *INSTRUCTION_CLOCK_OPTIONS, "-m", "4096",
        "-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio", "-serial", f"file:{status_file}",
        "-kernel", str(image.kernel), "-initrd", str(image.initramfs), "-append", " ".join(kernel_arguments),
        "-drive", f"file={image.disk},format=raw,if=virtio,cache=unsafe",
    ]  # fmt: skip
    for number, path in enumerate(_SHARED_DIRECTORIES):
        options = "security_model=none,readonly=on,multidevs=remap"
        command += ["-virtfs", f"local,path={path},mount_tag=share{number},{options}"]
    subprocess.run(command, stdin=subprocess.DEVNULL, check=True)

    status = status_file.read_text().strip()
    assert status, "the guest stopped before its command had finished"
    return int(status)


def _ensure_kernel() -> Path:
    """Return the cached directory with the kernel, its modules and BusyBox."""
    cached = CACHE / f"kernel-{_SUITE}"
    if cached.exists():
        return cached

    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as directory:
        system = Path(directory, "system")
        unpack = [str(REPO / "packaging/unpack"), "--system", "amd64", _SUITE, str(system)]
        run(*unpack, _KERNEL, "busybox-static", timeout=_STEP_TIMEOUT)
        [kernel] = system.glob("boot/vmlinuz-*")
        run("depmod", "--basedir", str(system / "usr"), kernel.name.removeprefix("vmlinuz-"), timeout=_STEP_TIMEOUT)

        selected = Path(directory, "selected")
        os.renames(kernel, selected / "vmlinuz")
        for path in ("usr/lib/modules", "usr/bin/busybox"):
            os.renames(system / path, selected / path)
        selected.rename(cached)
    return cached


def _list_boot_modules(tree: Path) -> list[str]:
    [release] = (tree / "lib/modules").iterdir()
    steps = run("modprobe", "-d", str(tree), "-S", release.name, "--show-depends", "-a", *_DRIVERS)
    modules = [line.split()[1].removeprefix(str(tree)) for line in steps.splitlines() if line.startswith("insmod")]
    return list(dict.fromkeys(modules))
