"""Keeps a sealed in-memory copy of the crun binary, which halves the time of each call.

Unless crun already runs from a sealed file, it protects its binary from containers on every call: it mounts the binary read-only under
/tmp and re-executes itself. All calls of one daemon share the sealed copy.
"""

from __future__ import annotations

import os
from fcntl import F_ADD_SEALS, F_SEAL_GROW, F_SEAL_SEAL, F_SEAL_SHRINK, F_SEAL_WRITE, fcntl
from pathlib import Path

from worker.runtime import selinux

_SEALS = F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE  # crun requires exactly these
_MFD_EXEC = 0x10  # unknown to kernels before 6.3


class SealedBinary:
    """Holds a sealed copy of `program` for the daemon's lifetime. Execute it through `path`, a symlink with the program's name."""

    def __init__(self, program: Path, directory: Path) -> None:
        """Create the copy. Raises OSError if the host does not allow it."""
        self.path = directory / program.name
        self._program = program
        directory.mkdir(mode=0o700, exist_ok=True)
        self._source_fingerprint, self._memfd = _fingerprint(program), _copy_to_memfd(program)
        self._target = f"/proc/{os.getpid()}/fd/{self._memfd}"
        self._update_symlink()

    def refresh(self) -> None:
        """Repair the `path` symlink, and copy the program again if an upgrade has replaced it. Raises OSError."""
        if (fingerprint := _fingerprint(self._program)) != self._source_fingerprint:
            fd = _copy_to_memfd(self._program)
            os.dup2(fd, self._memfd, inheritable=False)  # atomic, so the symlink stays valid
            os.close(fd)
            self._source_fingerprint = fingerprint
        self._update_symlink()

    def close(self) -> None:
        os.close(self._memfd)

    def _update_symlink(self) -> None:
        if not self.path.is_symlink() or os.readlink(self.path) != self._target:
            new = self.path.with_suffix(".new")
            new.unlink(missing_ok=True)
            new.symlink_to(self._target)
            new.replace(self.path)


def try_seal_binary(program: Path, directory: Path) -> SealedBinary | None:
    """Return a sealed copy of crun, or None for other programs and under SELinux, which identifies programs by file label."""
    if program.name != "crun" or selinux.is_selinux_supported():
        return None
    try:
        return SealedBinary(program, directory)
    except OSError:
        return None


def _fingerprint(program: Path) -> tuple[int, int, int]:
    info = program.stat()
    return info.st_dev, info.st_ino, info.st_mtime_ns


def _copy_to_memfd(program: Path) -> int:
    flags = os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING
    try:
        fd = os.memfd_create(program.name, flags | _MFD_EXEC)
    except OSError:
        fd = os.memfd_create(program.name, flags)
    try:
        with open(fd, "wb", closefd=False) as copy:
            copy.write(program.read_bytes())
        fcntl(fd, F_ADD_SEALS, _SEALS)
    except BaseException:
        os.close(fd)
        raise
    return fd
