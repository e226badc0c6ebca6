"""Makes fallocate(2) fail in this process and its children. This module needs only the standard library.

restic allocates each file in full before it writes to it, which can fill a disk in one step, before any guard can react. It has no
option against that, but continues if the file system does not support the call.
"""

from __future__ import annotations

import errno
import os
import struct

from worker.runtime import syscalls

_FALLOCATE_NUMBERS = {"x86_64": 285, "aarch64": 47, "riscv64": 47, "armv7l": 352, "ppc64le": 309, "s390x": 314}
_INSTRUCTION = struct.Struct("HBBI")  # struct sock_filter: code, jump if true, jump if false, operand
_LOAD_WORD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_SYSCALL_NUMBER_OFFSET = 0  # in struct seccomp_data
_SECCOMP_RET_ERRNO, _SECCOMP_RET_ALLOW = 0x00050000, 0x7FFF0000


def disable_preallocation() -> None:
    number = _FALLOCATE_NUMBERS.get(os.uname().machine)
    if number is None:
        return

    syscalls.install_seccomp_filter(
        [
            _INSTRUCTION.pack(_LOAD_WORD, 0, 0, _SYSCALL_NUMBER_OFFSET),
            _INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, 1, number),
            _INSTRUCTION.pack(_RETURN, 0, 0, _SECCOMP_RET_ERRNO | errno.EOPNOTSUPP),
            _INSTRUCTION.pack(_RETURN, 0, 0, _SECCOMP_RET_ALLOW),
        ]
    )
