"""Provides the pipes through which bulk data bypasses conmon, which copies it in small packets.

A container process can hold the kernel lock of its pipe indefinitely, for example in a splice() from an idle socket. Every call that
opens, reads, writes or closes such a pipe takes that lock, so it belongs in a thread (see worker/api/transport/splice.py).
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from io import FileIO
from pathlib import Path

from worker.runtime.process import on_process_exit

_REDIRECT_OUTPUT = 'exec "$0" "$@" >"/proc/self/fd/$STDOUT" 2>"/proc/self/fd/$STDERR"'
_DRAIN_UNLESS_DISMISSED = "read -r line || { cat <&3 & cat <&4; wait; }"
_MAX_ERROR_BYTES = 8192


class OutputPipes:
    """Holds the stdout and stderr pipes of an exec, which the daemon reads directly.

    A process must survive the loss of its client or of the daemon. A standby shell therefore holds the read ends too, and starts to
    discard the output when the daemon closes the pipes without having called `dismiss_drainer()`.
    """

    def __init__(self) -> None:
        with ExitStack() as files:
            stdout, self._stdout_writer = map(files.enter_context, open_pipe())
            stderr, self._stderr_writer = map(files.enter_context, open_pipe())
            drainer_input, self._drainer = map(files.enter_context, open_pipe())
            _spawn_drainer(drainer_input, stdout, stderr)
            drainer_input.close()
            self._files = files.pop_all()
        self.readers = {1: stdout, 2: stderr}  # by stream number

    @property
    def monitor_fds(self) -> dict[str, int]:
        """Return the write ends that conmon inherits, by the environment variables that `wrap_with_output_pipes` reads."""
        return {"STDOUT": self._stdout_writer.fileno(), "STDERR": self._stderr_writer.fileno()}

    def close_writers(self) -> None:
        self._stdout_writer.close()
        self._stderr_writer.close()

    def read_runtime_error(self) -> str:
        """Return what the OCI runtime printed when it failed to start the process."""
        stderr = self.readers[2]
        os.set_blocking(stderr.fileno(), False)
        return (stderr.read(_MAX_ERROR_BYTES) or b"").decode(errors="replace")

    def dismiss_drainer(self) -> None:
        with suppress(BrokenPipeError):
            self._drainer.write(b"\n")

    def close(self) -> None:
        self._files.close()


def open_pipe() -> tuple[FileIO, FileIO]:
    """Return the read end and the write end of a new pipe."""
    reader, writer = os.pipe()
    return FileIO(reader, "r"), FileIO(writer, "w")


def _spawn_drainer(control: FileIO, stdout: FileIO, stderr: FileIO) -> None:
    # The pipes pass through descriptors 1 and 2, because their own numbers could be 3 and 4.
    actions = [(os.POSIX_SPAWN_DUP2, file.fileno(), fd) for fd, file in enumerate((control, stdout, stderr))]
    script = f"exec 3<&1 4<&2 >/dev/null 2>&1; cd /; {_DRAIN_UNLESS_DISMISSED}"
    environment = {"PATH": os.environ.get("PATH", os.defpath)}
    pid = os.posix_spawn("/bin/sh", ["sh", "-c", script], environment, file_actions=actions, setsid=True)

    def reap() -> None:
        os.waitpid(pid, 0)

    on_process_exit(pid, reap)


def wrap_with_output_pipes(program: Sequence[str]) -> Sequence[str]:
    """Wrap `program` in a shell that redirects its output from conmon's pipes to the OutputPipes."""
    return ["/bin/sh", "-c", _REDIRECT_OUTPUT, *program]


def find_stdin_pipe(monitor: int) -> int | None:
    """Return an O_PATH descriptor for the pipe from a monitor to its process's stdin, or None if it has no such pipe.

    Of the monitor's anonymous pipes, only this one has a non-blocking write end and no other descriptor. Newer versions of conmon
    also hold both ends of a non-blocking pipe for their signal handlers.
    """
    with suppress(FileNotFoundError, ProcessLookupError):  # the monitor has exited, or is closing descriptors
        targets = {link: os.readlink(link) for link in Path(f"/proc/{monitor}/fd").iterdir()}
        descriptor_counts = Counter(targets.values())
        for link, target in targets.items():
            if (
                target.startswith("pipe:")
                and descriptor_counts[target] == 1
                and _is_nonblocking_writer(monitor, link.name)
            ):
                fd = os.open(link, os.O_PATH)
                if os.readlink(f"/proc/self/fd/{fd}") == target:  # the number has not been reused
                    return fd
                os.close(fd)
    return None


def _is_nonblocking_writer(pid: int, fd: str) -> bool:
    info = Path(f"/proc/{pid}/fdinfo/{fd}").read_text()
    flags = int(info.partition("flags:")[2].split()[0], 8)
    return flags & os.O_ACCMODE == os.O_WRONLY and bool(flags & os.O_NONBLOCK)
