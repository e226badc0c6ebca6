"""crun's program in memory, sealed against changes: a call takes half the time from there.

crun keeps containers from changing its program on the machine: every call mounts it read-only below /tmp and starts once more from
there, unless it runs from a sealed file already. This is that file, for all calls of one daemon.
"""

from __future__ import annotations

import os
from fcntl import F_ADD_SEALS, F_SEAL_GROW, F_SEAL_SEAL, F_SEAL_SHRINK, F_SEAL_WRITE, fcntl
from pathlib import Path

from worker.runtime import selinux

_SEALS = F_SEAL_SEAL | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_WRITE  # crun wants exactly these
_MFD_EXEC = 0x10  # MFD_EXEC, which kernels before 6.3 do not know


class SealedBinary:
    """Of `program`, to be run by the link `path`, which has the program's name. It lasts as long as the daemon."""

    def __init__(self, program: Path, folder: Path) -> None:
        """Raises OSError where the machine allows no such file."""
        self.path = folder / program.name
        self._program = program
        folder.mkdir(mode=0o700, exist_ok=True)
        self._source_fingerprint, self._memfd = _fingerprint(program), _copy_to_memfd(program)
        self._target = f"/proc/{os.getpid()}/fd/{self._memfd}"
        self._update_symlink()

    def refresh(self) -> None:
        """Make `path` right again, also where an upgrade has replaced the program. Raises OSError."""
        if (mark := _fingerprint(self._program)) != self._source_fingerprint:
            file = _copy_to_memfd(self._program)
            os.dup2(file, self._memfd, inheritable=False)  # the link is right at any time
            os.close(file)
            self._source_fingerprint = mark
        self._update_symlink()

    def close(self) -> None:
        os.close(self._memfd)

    def _update_symlink(self) -> None:
        if not self.path.is_symlink() or os.readlink(self.path) != self._target:
            new = self.path.with_suffix(".new")
            new.unlink(missing_ok=True)
            new.symlink_to(self._target)
            new.replace(self.path)


def try_seal_binary(program: Path, folder: Path) -> SealedBinary | None:
    """A copy of crun; None for other programs, and where SELinux's policy knows programs by their files' labels."""
    if program.name != "crun" or selinux.is_supported():
        return None
    try:
        return SealedBinary(program, folder)
    except OSError:
        return None


def _fingerprint(program: Path) -> tuple[int, int, int]:
    found = program.stat()
    return found.st_dev, found.st_ino, found.st_mtime_ns


def _copy_to_memfd(program: Path) -> int:
    flags = os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING
    try:
        file = os.memfd_create(program.name, flags | _MFD_EXEC)
    except OSError:
        file = os.memfd_create(program.name, flags)
    try:
        with open(file, "wb", closefd=False) as copy:
            copy.write(program.read_bytes())
        fcntl(file, F_ADD_SEALS, _SEALS)
    except BaseException:
        os.close(file)
        raise
    return file
