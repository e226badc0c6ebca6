"""Wraps system calls that Python does not expose: openat2, mount, unshare, prctl, syncfs, pidfd_getfd and others.

Use only the standard library here, because the child processes that unpack archives import this module.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_REMOUNT = 1, 2, 4, 8, 32
MS_BIND, MS_REC, MS_UNBINDABLE, MS_PRIVATE, MS_SLAVE = 4096, 16384, 1 << 17, 1 << 18, 1 << 19
MNT_DETACH, UMOUNT_NOFOLLOW = 2, 8
CLONE_FS, CLONE_NEWNS, CLONE_NEWUTS = 0x200, 0x20000, 0x4000000
FS_IOC_FSGETXATTR = 0x801C581F
FS_IOC_FSSETXATTR = 0x401C5820

_OPENAT2 = 437  # the same number on every architecture
_RESOLVE_NO_MAGICLINKS, _RESOLVE_NO_SYMLINKS, _RESOLVE_BENEATH, _RESOLVE_IN_ROOT = 0x02, 0x04, 0x08, 0x10
_MAX_OPENAT2_ATTEMPTS = 1000  # ".." fails with EAGAIN during any rename or mount on the host: openat2(2)
_OPEN_TREE, _MOVE_MOUNT, _FSOPEN, _FSCONFIG, _FSMOUNT, _MOUNT_SETATTR = 428, 429, 430, 431, 432, 442  # likewise
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE, _FROM_EMPTY_PATH = -100, 0x1000, 0x8000, 4
_PIDFD_GETFD = 438
_KEEP_SIZE, _PUNCH_HOLE = 1, 2  # fallocate flags
_CLOEXEC, _FSCONFIG_CMD_CREATE = 1, 6  # for fsopen, fsmount and fsconfig
_CLONE_TREE, _MOUNT_ATTR_IDMAP, _CLONE_NEWUSER = 1, 0x100000, 0x10000000
_CAPABILITY_VERSION_3 = 0x20080522  # for capget(2)
_PR_SET_PDEATHSIG = 1
_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER = 22, 2
_libc = ctypes.CDLL(None, use_errno=True)


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


class _FilterProgram(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


class _MountAttributes(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "userns_fd"))


@contextmanager
def open_directory(path: str | os.PathLike[str]) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def open_in_root(root: int, path: str, flags: int, mode: int = 0) -> int:
    """Open `path` as if the directory descriptor `root` were "/", so that neither ".." nor a symlink can escape it."""
    return _openat2(root, path, flags, mode, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS)


def open_regular_file_in_root(root: int, path: str, flags: int = os.O_RDONLY) -> int:
    """Open a regular file, like `open_in_root`. Raises OSError (EINVAL) for any other type of file.

    An untrusted directory can hold device nodes. Reading one exposes the host's device, and even opening one can have side effects.
    """
    handle = open_in_root(root, path, os.O_PATH)
    try:
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            raise OSError(errno.EINVAL, "not a regular file", path)
        return os.open(f"/proc/self/fd/{handle}", flags | os.O_CLOEXEC)
    finally:
        os.close(handle)


def open_beneath(root: int, path: str, flags: int) -> int:
    """Open `path` relative to the directory descriptor `root`. Raises OSError (EXDEV) if the path escapes it."""
    return _openat2(root, path, flags, 0, _RESOLVE_BENEATH | _RESOLVE_NO_MAGICLINKS)


def makedirs_beneath(directory: str | os.PathLike[str], path: str) -> None:
    """Create the missing directories of `path` inside `directory`.

    Stops silently at a component that is not a directory or that escapes `directory`. Raises OSError.
    """
    root = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _mkdir_components(root, [part for part in path.split("/") if part not in ("", ".")])
    finally:
        os.close(root)


def _mkdir_components(root: int, parts: list[str]) -> None:
    for depth, name in enumerate(parts):
        try:
            parent = open_beneath(root, "/".join(parts[:depth]) or ".", os.O_PATH | os.O_DIRECTORY)
        except OSError:
            return
        try:
            with suppress(FileExistsError):
                os.mkdir(name, 0o755, dir_fd=parent)
        finally:
            os.close(parent)


def open_without_symlinks(root: int, path: str, flags: int) -> int:
    """Open `path` like `open_beneath`, but also fail with ELOOP if any component is a symlink."""
    return _openat2(root, path, flags, 0, _RESOLVE_BENEATH | _RESOLVE_NO_SYMLINKS)


def lstat_without_symlinks(dir_fd: int, path: str) -> os.stat_result:
    """Return the lstat of `path` under `dir_fd`. Raises OSError (ELOOP) if any component but the last is a symlink."""
    fd = open_without_symlinks(dir_fd, path, os.O_PATH | os.O_NOFOLLOW)
    try:
        return os.fstat(fd)
    finally:
        os.close(fd)


def _openat2(dir_fd: int, path: str, flags: int, mode: int, resolve: int) -> int:
    how = _OpenHow(flags | os.O_CLOEXEC, mode, resolve)
    for _ in range(_MAX_OPENAT2_ATTEMPTS):
        descriptor: int = _libc.syscall(
            ctypes.c_long(_OPENAT2), dir_fd, os.fsencode(path), ctypes.byref(how), ctypes.c_size_t(ctypes.sizeof(how))
        )
        if descriptor >= 0 or ctypes.get_errno() != errno.EAGAIN:
            break
    return _check_errno(descriptor, path)


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    result = _libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        os.fsencode(kind) if kind else None,
        ctypes.c_ulong(flags),
        os.fsencode(options) if options else None,
    )
    _check_errno(result, target)


def open_bind_mount(path: str, *, recursive: bool = False) -> int:
    """Return a detached bind mount of `path` for `move_mount`."""
    flags = _CLONE_TREE | os.O_CLOEXEC | (_AT_RECURSIVE if recursive else 0)
    fd = _libc.syscall(ctypes.c_long(_OPEN_TREE), _AT_FDCWD, os.fsencode(path), ctypes.c_uint(flags))
    return _check_errno(fd, path)


def open_idmapped_mount(path: str, userns: int, *, recursive: bool = False) -> int:
    """Return a detached mount of `path` for `move_mount`, ID-mapped by the user namespace descriptor `userns`.

    The new mount is private. systemd makes all mounts shared, and unmounting a shared copy would also unmount the submounts of `path`.
    """
    recurse = _AT_RECURSIVE if recursive else 0
    fd = open_bind_mount(path, recursive=recursive)
    attrs = _MountAttributes(_MOUNT_ATTR_IDMAP, 0, MS_PRIVATE, userns)
    try:
        _check_errno(
            _libc.syscall(
                ctypes.c_long(_MOUNT_SETATTR), fd, b"", ctypes.c_uint(_AT_EMPTY_PATH | recurse), ctypes.byref(attrs),
                ctypes.c_size_t(ctypes.sizeof(attrs)),
            ),
            path,
        )  # fmt: skip
    except OSError:
        os.close(fd)
        raise
    return fd


def move_mount(fd: int, target: str) -> None:
    """Attach the detached mount `fd` at `target` and close its descriptor."""
    try:
        _check_errno(
            _libc.syscall(
                ctypes.c_long(_MOVE_MOUNT), fd, b"", _AT_FDCWD, os.fsencode(target), ctypes.c_uint(_FROM_EMPTY_PATH)
            ),
            target,
        )
    finally:
        os.close(fd)


def open_detached_tmpfs() -> int:
    """Return a descriptor for the root of a new detached tmpfs. It exists while the root or any file in it is open."""
    return open_detached_fs("tmpfs")


def open_detached_fs(kind: str) -> int:
    """Return a descriptor for the root of a new detached file system of a type that needs no options."""
    fs_fd = _check_errno(_libc.syscall(ctypes.c_long(_FSOPEN), kind.encode(), _CLOEXEC), kind)
    try:
        _check_errno(_libc.syscall(ctypes.c_long(_FSCONFIG), fs_fd, _FSCONFIG_CMD_CREATE, None, None, 0), kind)
        return _check_errno(_libc.syscall(ctypes.c_long(_FSMOUNT), fs_fd, _CLOEXEC, 0), kind)
    finally:
        os.close(fs_fd)


@contextmanager
def as_fs_user(uid: int, gid: int) -> Iterator[None]:
    """Make the calling thread create files as this user while keeping root's capabilities."""
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    sets = (ctypes.c_uint32 * 6)()  # effective, permitted, inheritable: low 32 bits, then high 32 bits
    _check_errno(_libc.capget(ctypes.byref(header), ctypes.byref(sets)), "")
    sets[0], sets[3] = sets[1], sets[4]
    _libc.setfsgid(gid)
    _libc.setfsuid(uid)
    try:
        _check_errno(_libc.capset(ctypes.byref(header), ctypes.byref(sets)), "")
        yield
    finally:
        _libc.setfsuid(0)
        _libc.setfsgid(0)


def enter_user_namespace(path: str) -> None:
    """Make this single-threaded process root in the user namespace at `path`. Open descriptors are kept."""
    namespace = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    _check_errno(_libc.setns(namespace, _CLONE_NEWUSER), path)
    os.close(namespace)
    os.setgroups([])
    os.setgid(0)
    os.setuid(0)


def unmount(target: str, flags: int = UMOUNT_NOFOLLOW) -> None:
    _check_errno(_libc.umount2(os.fsencode(target), flags), target)


def replace_root(directory: str) -> None:
    """Make the mount at `directory` the root of this private mount namespace, and drop all mounts outside it."""
    os.chdir(directory)
    _check_errno(_libc.pivot_root(b".", b"."), directory)
    unmount(".", MNT_DETACH)
    os.chdir("/")


def unshare(flags: int) -> None:
    """Unshare the calling thread's working directory (CLONE_FS), mounts (CLONE_NEWNS) or hostname (CLONE_NEWUTS)."""
    _check_errno(_libc.unshare(flags), "")


def enter_mount_namespace(namespace: str) -> None:
    """Move the calling thread into the mount namespace at `namespace`. The thread must have unshared its working directory."""
    fd = os.open(namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _check_errno(_libc.setns(fd, CLONE_NEWNS), namespace)
    finally:
        os.close(fd)


def die_with_parent(signal: int) -> None:
    """Have the kernel send `signal` to this process when the thread that started it exits."""
    _check_errno(_libc.prctl(_PR_SET_PDEATHSIG, signal, 0, 0, 0), "")


def install_seccomp_filter(instructions: list[bytes]) -> None:
    """Apply a classic BPF program to the system calls of this thread and its children. This needs CAP_SYS_ADMIN."""
    program = _FilterProgram(len(instructions), b"".join(instructions))
    _check_errno(_libc.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, ctypes.byref(program), 0, 0), "")


def dup_from_process(pid: int, fd: int) -> int:
    """Duplicate descriptor `fd` of another process into this one."""
    pidfd = os.pidfd_open(pid)
    try:
        return _check_errno(_libc.syscall(ctypes.c_long(_PIDFD_GETFD), pidfd, fd, ctypes.c_uint(0)), str(pid))
    finally:
        os.close(pidfd)


def punch_hole(fd: int, offset: int, length: int) -> None:
    """Deallocate a byte range, which then reads as zeros. Raises OSError (EOPNOTSUPP if the file system has no sparse files)."""
    _check_errno(_libc.fallocate(fd, _KEEP_SIZE | _PUNCH_HOLE, ctypes.c_int64(offset), ctypes.c_int64(length)), str(fd))


def syncfs(descriptor: int) -> None:
    """Flush the file system that contains `descriptor`. Errors from earlier writes are reported here."""
    _check_errno(_libc.syncfs(descriptor), "")


def quotactl(command: int, device: os.PathLike[str], id: int, argument: bytes) -> bytes:
    """Run a quota command on the file system of a block device, and return `argument` as the kernel left it. Raises OSError."""
    buffer = ctypes.create_string_buffer(argument, len(argument))
    _check_errno(_libc.quotactl(ctypes.c_uint(command), os.fsencode(device), id, buffer), os.fspath(device))
    return buffer.raw


def _check_errno(result: int, path: str) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return result
