"""Builds and caches a Debian root file system, and runs commands in it with separate mount, PID and network namespaces.

The kernel is the host's. systemd does not run, so its unit is only verified.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness.machine import run
from tests.harness.netns import Host

REPO = Path(__file__).resolve().parents[3]
CACHE = Path("/var/tmp/shoal-distributions")
SHOAL_BIN = "/opt/shoal/bin"
_PACKAGES = "busybox-static,ca-certificates,python3-venv,systemd"  # `shoald setup` must install the rest
_WHEELS = "opt/wheels"
# tests/release/wheel covers the dashboard, which takes most of a build's time.
BUILD_WHEEL = ("env", "SHOAL_SKIP_DASHBOARD=1", str(REPO / ".venv/bin/pip"), "wheel", "--quiet", "--no-deps")

# These two prepare the machine's root from the root file system $1, and change into it.
_PERSISTENT_ROOT_SCRIPT = """
mount --bind "$1" "$1"
cd "$1"
"""
_TEMPORARY_ROOT_SCRIPT = """
mount -t tmpfs tmpfs "$1/mnt"
mkdir "$1/mnt/upper" "$1/mnt/work" "$1/mnt/root"
mount -t overlay overlay -o "lowerdir=$1,upperdir=$1/mnt/upper,workdir=$1/mnt/work" "$1/mnt/root"
cd "$1/mnt/root"
mkdir -p var/lib/shoal
mount -t tmpfs tmpfs var/lib/shoal
"""
# PID 1 of the machine.
_INIT_SCRIPT = """
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs tmpfs run
pivot_root . mnt
umount -l /mnt
echo ready
sleep infinity &
wait # unlike sleep, the shell reaps orphans
"""


def ensure_rootfs(suite: str) -> Path:
    """Return the release's root file system with Shoal installed and set up. Building it takes a few minutes if it is not cached."""
    return _ensure_cached(CACHE / suite, suite, has_shoal=True)


def ensure_base_rootfs(suite: str) -> Path:
    """Return the release's root file system without Shoal."""
    return _ensure_cached(CACHE / f"{suite}-base", suite, has_shoal=False)


def _ensure_cached(root: Path, suite: str, *, has_shoal: bool) -> Path:
    if root.exists():
        return root
    new = CACHE / f"new-{os.getpid()}"
    try:
        mirror = run(str(REPO / "packaging/mirror")).strip()
        new.mkdir(parents=True)
        run("debootstrap", "--variant=minbase", f"--include={_PACKAGES}", suite, str(new), mirror, timeout=1800)
        if has_shoal:
            run("chroot", str(new), "python3", "-m", "venv", "/opt/shoal", timeout=300)
            install(new)
        new.rename(root)
    finally:
        shutil.rmtree(new, ignore_errors=True)
    return root


def install(root: Path) -> None:
    """Install this checkout's wheel and any missing dependencies for the root's Python, then run `shoald setup`."""
    wheels = root / _WHEELS
    for old in wheels.glob("shoal-*"):
        old.unlink()
    run(*BUILD_WHEEL, "--wheel-dir", str(wheels), str(REPO), timeout=600)
    stamp_file = wheels / "asked"
    dependencies = (REPO / "shoal/requirements.txt").read_text()
    if not stamp_file.exists() or stamp_file.read_text() != dependencies:
        python = run("chroot", str(root), "python3", "-c", "import sys; print('%d.%d' % sys.version_info[:2])").strip()
        download_flags = [
            "--python-version",
            python,
            "--implementation",
            "cp",
            "--only-binary",
            ":all:",
            "--dest",
            str(wheels),
        ]
        run(
            str(REPO / ".venv/bin/pip"),
            "download",
            "--quiet",
            *download_flags,
            str(next(wheels.glob("shoal-*"))),
            timeout=900,
        )
        stamp_file.write_text(dependencies)
    pip = ["chroot", str(root), f"{SHOAL_BIN}/pip", "install", "--quiet", "--no-index", "--find-links", f"/{_WHEELS}"]
    run(*pip, "--no-deps", "--force-reinstall", "shoal", timeout=600)
    run(*pip, "shoal", timeout=600)
    run("chroot", str(root), f"{SHOAL_BIN}/shoald", "setup", "--yes", timeout=900)


def pack_installed_files(wheel: Path, archive: Path) -> None:
    """Write a tar archive of the files that Debian 13's pip installs below /opt/shoal for the wheel, including bytecode."""
    root = ensure_rootfs("trixie")
    with tempfile.TemporaryDirectory(dir=root / "tmp") as directory:
        shutil.copy(wheel, directory)
        staging = Path("/tmp", Path(directory).name)
        pip = ["chroot", str(root), f"{SHOAL_BIN}/pip", "install", "--quiet", "--no-index", "--no-deps"]
        run(*pip, "--ignore-installed", f"--root={staging}", str(staging / wheel.name), timeout=600)
        run("tar", "--create", f"--file={archive}", f"--directory={directory}/opt/shoal", ".")


class Machine:
    """Runs commands as root, with Shoal's executables on the PATH."""

    def __init__(self, pid: int) -> None:
        self._enter = [
            "nsenter",
            f"--target={pid}",
            "--mount",
            "--net",
            "--pid",
            "--",
            "env",
            f"PATH={SHOAL_BIN}:{os.defpath}:/usr/sbin",
        ]

    def run(self, *command: str, stdin: str | None = None) -> str:
        return run(*self._enter, *command, stdin=stdin, timeout=120)

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen([*self._enter, *command], cwd="/")


@contextmanager
def machine(root: Path, host: Host, *, keeps_changes: bool = False) -> Iterator[Machine]:
    """Start a machine in the network namespace of `host`. All its processes are killed on exit."""
    command = ["nsenter", f"--net={host.inside}", "--", "unshare", "--mount", "--pid", "--fork", "--kill-child"]
    command.append("--propagation=private")
    script = (_PERSISTENT_ROOT_SCRIPT if keeps_changes else _TEMPORARY_ROOT_SCRIPT) + _INIT_SCRIPT
    holder = subprocess.Popen([*command, "sh", "-ec", script, "sh", str(root)], stdout=subprocess.PIPE)
    try:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"ready\n"
        init_pid = Path(f"/proc/{holder.pid}/task/{holder.pid}/children").read_text().split()[0]
        yield Machine(int(init_pid))
    finally:
        holder.kill()
        holder.communicate()


def remove_cgroup(name: str) -> None:
    for directory in Path("/sys/fs/cgroup").glob(f"**{name}"):
        run("find", str(directory), "-depth", "-type", "d", "-exec", "rmdir", "{}", ";")
