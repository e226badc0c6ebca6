"""Runs as a host's first process: sets up its hostname, mounts and disk, prints its pid, and execs its init.

    boot NAME DISK ALL-DISKS CODE HOSTS-FILE CGROUPS      CGROUPS is JSON: [[mount point, file system, options], …]

It runs in the host's new namespaces, with the rack's mounts still in place. To start fast, it performs all fifty steps in one
process and imports nothing from the project.
"""

import ctypes
import json
import os
import socket
import sys

MS_BIND, MNT_DETACH = 4096, 2  # flags of mount(2) and umount2(2)
DOCKER_FILES = (
    "/usr/bin/dockerd",
    "/usr/sbin/dockerd",
    "/usr/local/bin/dockerd",
    "/usr/lib/systemd/system/docker.service",
)
_libc = ctypes.CDLL(None, use_errno=True)


def mount(kind: str, target: str, options: str = "", *, source: str = "", flags: int = 0) -> None:
    words = (os.fsencode(word) for word in (source or kind, target, kind))
    _check_errno(_libc.mount(*words, ctypes.c_ulong(flags), os.fsencode(options)), target)


def _check_errno(code: int, path: str) -> None:
    if code:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)


def write_text(path: str, text: str) -> None:
    with open(path, "w") as file:
        file.write(text)


def read_text(path: str) -> str:
    with open(path) as file:
        return file.read()


def mount_overlays(disk: str) -> None:
    for own, shared in (("etc", "/etc"), ("lib", "/var/lib")):
        mount("overlay", shared, f"lowerdir={shared},upperdir={disk}/{own},workdir={disk}/{own}.work")


def mount_copies(disk: str) -> None:
    """Give the host a copy of the readable files in /etc, and an empty /var/lib."""
    import contextlib
    import shutil

    if not os.listdir(f"{disk}/etc"):
        with contextlib.suppress(shutil.Error):  # raised at the end, for the unreadable files
            shutil.copytree("/etc", f"{disk}/etc", symlinks=True, dirs_exist_ok=True)
    mount("none", "/etc", source=f"{disk}/etc", flags=MS_BIND)
    mount("none", "/var/lib", source=f"{disk}/lib", flags=MS_BIND)


def set_up_host(name: str, disk: str, disks: str, code: str) -> None:
    """Set up the hostname and all mounts except cgroups and /proc, which is still the machine's."""
    socket.sethostname(name)
    for folder in ("shoal", "etc", "etc.work", "lib", "lib.work", "tmp"):
        os.makedirs(f"{disk}/{folder}", exist_ok=True)
    os.chmod(f"{disk}/tmp", 0o1777)
    if os.stat("/etc").st_uid == 0:
        mount_overlays(disk)
    else:  # in an ordinary user's namespace, overlayfs cannot copy up the files of the machine's root
        mount_copies(disk)
    os.makedirs("/var/lib/shoal", exist_ok=True)
    mount("none", "/var/lib/shoal", source=f"{disk}/shoal", flags=MS_BIND)
    if os.path.isdir("/var/lib/docker"):  # the host's daemon must not find this machine's Compose projects
        os.makedirs(f"{disk}/docker", exist_ok=True)
        mount("none", "/var/lib/docker", source=f"{disk}/docker", flags=MS_BIND)
    for file in DOCKER_FILES:  # nor leave Docker's socket path to this machine's Docker
        if os.path.isfile(file):
            mount("none", file, source="/dev/null", flags=MS_BIND)

    # Keep the source tree visible even if the host's own mounts hide its path.
    kept = os.open(code, os.O_RDONLY)
    for other in os.listdir(disks):
        if f"{disks}/{other}" != disk:
            _check_errno(_libc.umount2(os.fsencode(f"{disks}/{other}"), MNT_DETACH), other)
    mount("none", "/tmp", source=f"{disk}/tmp", flags=MS_BIND)
    mount("tmpfs", "/run", "mode=755")
    mount("tmpfs", "/dev/shm", "mode=1777")
    _libc.mount(b"mqueue", b"/dev/mqueue", b"mqueue", ctypes.c_ulong(0), None)  # not every kernel supports it
    if not os.path.isdir(f"{code}/examples"):
        os.makedirs(code, exist_ok=True)
        mount("none", code, source=f"/proc/self/fd/{kept}", flags=MS_BIND)
    os.close(kept)


def mount_cgroups(hierarchies: list[list[str]]) -> None:
    mount("sysfs", "/sys")
    top = "/sys/fs/cgroup"
    if not any((point, kind) == (top, "cgroup2") for point, kind, _ in hierarchies):
        mount("tmpfs", top, "mode=755")
    for point, kind, options in hierarchies:
        os.makedirs(point, exist_ok=True)
        names = [name for name in options.split(",") if name != "rw"]
        mount(kind, point, ",".join(names))
        if len(names) > 1 and names[0] != "none":
            for one in names:
                os.symlink(os.path.basename(point), f"{top}/{one}")
    if os.path.exists(f"{top}/cgroup.controllers"):
        os.mkdir(f"{top}/init")
        write_text(f"{top}/init/cgroup.procs", str(os.getpid()))


def main(name: str, disk: str, disks: str, code: str, hosts: str, cgroups: str) -> None:
    pid = os.readlink("/proc/self")  # in the machine's PID namespace
    names = read_text(hosts)
    set_up_host(name, disk, disks, code)
    mount_cgroups(json.loads(cgroups))
    mount("proc", "/proc")
    write_text("/etc/hostname", f"{name}\n")
    write_text("/etc/hosts", f"127.0.0.1 localhost\n::1 localhost\n{names}")
    os.chdir("/")
    print("ready", pid, flush=True)
    os.execvp("catatonit", ["catatonit", "-P"])


if __name__ == "__main__":
    main(*sys.argv[1:])
