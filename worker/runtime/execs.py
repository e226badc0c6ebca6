"""Starts execs. Each has its own conmon and its own directory in the container's bundle."""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Callable, Sequence

from common.errors import ShoalError
from worker.runtime.base import ExecSpec, StdioStreams
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.runtime.monitor import ConmonLauncher, ConmonSyncPipe, parse_conmon_pid, wrap_with_private_devnull
from worker.runtime.oci import OciRuntime
from worker.runtime.pipes import OutputPipes, wrap_with_output_pipes
from worker.runtime.process import chown_pipes, on_process_exit, wait_for_exit
from worker.runtime.process_tree import terminate_process_tree
from worker.runtime.start_errors import EXEC_ERROR_PREFIX, translate_start_error
from worker.runtime.streams import ConmonAttachSocket


class ExecProcess:
    """Represents a started exec with host process ID `pid`.

    `streams` are connected before the process writes any output. The caller closes them and the `output_pipes`. `wait()` removes
    its files.
    """

    def __init__(
        self, pid: int, streams: StdioStreams, output_pipes: OutputPipes | None, layout: OciBundleLayout, cgroup: Cgroup
    ) -> None:
        self.pid = pid
        self.streams = streams
        self.output_pipes = output_pipes
        self._layout = layout
        self._cgroup = cgroup
        self.has_exit_code = False  # whether the monitor has recorded one, which it cannot on a full file system

    async def wait(self) -> int:
        if monitor := self._layout.monitor_pid():
            await wait_for_exit(monitor)
        return self._reap()

    def on_exit(self, callback: Callable[[int], None]) -> None:
        """Call `callback` with the exit code when the process exits. Needs no asyncio task."""
        on_process_exit(self._layout.monitor_pid(), lambda: callback(self._reap()))

    def _reap(self) -> int:
        """Remove the exec's files and return its exit code, or 137 if the monitor has written none."""
        exit = self._layout.exit_status()
        self.has_exit_code |= exit is not None
        shutil.rmtree(self._layout.directory, ignore_errors=True)
        return exit.code if exit else 128 + signal.SIGKILL

    def resize(self, height: int, width: int) -> None:
        self._layout.resize_terminal(height, width)

    def is_frozen(self) -> bool:
        return self._cgroup.is_freeze_requested()

    def hang_up(self) -> None:
        """Start sending SIGHUP to the process and its descendants, except for a terminal's background jobs."""
        terminate_process_tree(self.pid, self._cgroup, signal.SIGHUP)

    def kill(self) -> None:
        """Start killing the process and its descendants."""
        terminate_process_tree(self.pid, self._cgroup, signal.SIGKILL)


async def start_exec(
    monitors: ConmonLauncher, runtime: OciRuntime, container: OciBundleLayout, cgroup: Cgroup, spec: ExecSpec
) -> ExecProcess:
    """Start `spec` in the container. Raises the runtime's error, such as CommandStartFailed for a missing executable."""
    layout = OciBundleLayout(container.id, container.execs_dir / spec.id)
    layout.reset_for_next_run()
    output = None
    try:
        if spec.has_output_pipes and not spec.tty:
            output = OutputPipes()
        pid, streams = await _start(monitors, runtime, layout, spec, output)
        return ExecProcess(pid, streams, output, layout, cgroup)
    except BaseException:
        if output is not None:
            output.close()
        shutil.rmtree(layout.directory, ignore_errors=True)
        raise


async def _start(
    monitors: ConmonLauncher, runtime: OciRuntime, layout: OciBundleLayout, spec: ExecSpec, output: OutputPipes | None
) -> tuple[int, StdioStreams]:
    process = layout.directory / "process.json"
    process.write_text(json.dumps(spec.process))
    program = _wrap_with_oom_score([str(runtime.binary)], spec.process.get("oomScoreAdj", 0))
    if output is not None:
        program = wrap_with_output_pipes(program)
    program = wrap_with_private_devnull(program, tty=spec.tty, stdin=spec.stdin)
    argv = monitors.build_argv(runtime, program, layout.id, layout, None, tty=spec.tty, stdin=spec.stdin)
    argv += ["--exec", "--exec-attach", "--exec-process-spec", str(process)]
    argv += ["--runtime-arg", f"--log={layout.runtime_log}", "--runtime-arg", "--log-format=json"]
    with ConmonSyncPipe() as sync, ConmonSyncPipe() as attach:
        start_read, start_write = os.pipe()
        try:
            os.write(start_write, b"\0")  # let conmon fork
            pipes = {"_OCI_SYNCPIPE": sync.child_fd, "_OCI_ATTACHPIPE": attach.child_fd, "_OCI_STARTPIPE": start_read}
            if output is not None:
                pipes |= output.monitor_fds
            await monitors.spawn(argv, pipes, layout.directory)
            if output is not None:
                output.close_writers()
            sync.close_child_fd()
            attach.close_child_fd()
            await attach.read_message()
            streams = await ConmonAttachSocket.connect(layout.attach_socket)
            if spec.owner is not None and (monitor := layout.monitor_pid()):
                chown_pipes(monitor, spec.owner)
            os.write(start_write, b"\0")  # let the process start
        finally:
            os.close(start_read)
            os.close(start_write)
        try:
            return parse_conmon_pid(await sync.read_message(), EXEC_ERROR_PREFIX), streams
        except BaseException as error:
            streams.close()
            if isinstance(error, ShoalError) and (reason := _read_start_error(layout, output)):
                raise translate_start_error(reason, EXEC_ERROR_PREFIX) from None
            raise


def _read_start_error(layout: OciBundleLayout, output: OutputPipes | None) -> str:
    """Return the runtime's error. conmon drops it while it waits for a terminal, and does not see the output pipes."""
    if reason := layout.last_runtime_error():
        return reason
    return output.read_runtime_error() if output else ""


def _wrap_with_oom_score(program: Sequence[str], score: int) -> Sequence[str]:
    """crun ignores the score of an exec, which would inherit the daemon's protection. Without the privilege to set it, it still runs."""
    return ["/bin/sh", "-c", f'echo {score} 2>&- >/proc/self/oom_score_adj; exec "$0" "$@"', *program]
