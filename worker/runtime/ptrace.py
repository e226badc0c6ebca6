"""Holds a process with ptrace, and runs it one system call at a time. Its memory and registers are never accessed."""

from __future__ import annotations

import ctypes
import os
import signal

_PTRACE_CONT = 7
_PTRACE_SYSCALL = 24
_PTRACE_SEIZE = 0x4206
_PTRACE_INTERRUPT = 0x4207
_PTRACE_O_TRACESYSGOOD = 1
_SYSCALL_STOP = signal.SIGTRAP | 0x80
_libc = ctypes.CDLL(None)


class Tracee:
    """Interrupts the main thread of a process. If the host forbids tracing, the process keeps running.

    Only the thread that created an instance can use it. The kernel releases the process when that thread exits.
    """

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._is_stopped = False
        self._pending_signal = 0
        self._is_traced = self._request(_PTRACE_SEIZE, _PTRACE_O_TRACESYSGOOD)
        self._request(_PTRACE_INTERRUPT)

    def poll(self) -> bool:
        """Return whether the process is stopped or not traced. If it has exited, this allows its parent to reap it."""
        if not self._is_traced:
            return True
        try:
            pid, status = os.waitpid(self.pid, os.WNOHANG)
        except ChildProcessError:  # another of its threads has called execve
            self._is_traced = False
            return True
        if not pid:
            return self._is_stopped

        self._is_traced = self._is_stopped = os.WIFSTOPPED(status)
        is_tracing_stop = status >> 16 or os.WSTOPSIG(status) == _SYSCALL_STOP
        self._pending_signal = 0 if is_tracing_stop else os.WSTOPSIG(status)
        return True

    def step(self) -> None:
        """If `poll` has found the process stopped, run it until it enters or leaves a system call."""
        self._restart(_PTRACE_SYSCALL)

    def resume(self) -> None:
        """If `poll` has found the process stopped, run it until its next signal."""
        self._restart(_PTRACE_CONT)

    def _restart(self, request: int) -> None:
        if self._is_stopped and self._request(request, self._pending_signal):
            self._is_stopped = False

    def _request(self, request: int, data: int = 0) -> bool:
        result: int = _libc.ptrace(request, self.pid, None, ctypes.c_void_p(data))
        return result == 0
