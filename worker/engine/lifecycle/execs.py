"""Tracks execs from their creation until a few minutes after they exit.

As in Docker, they are kept in memory only, so a restarted daemon does not know earlier execs.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from common.errors import Conflict, InvalidArgument, NotFound, ShoalError
from common.ids import random_hex_id
from worker.engine.bundle.exec_spec import ExecRequest, build_exec_process, resolve_exec_user
from worker.engine.container.container import Container
from worker.engine.lifecycle.freezer import check_not_suspended, exec_between_freezes
from worker.engine.spec.ulimits import apply_low_nofile_limit
from worker.host.events import EventBus
from worker.host.userns import map_to_host_ids
from worker.runtime.base import ExecSpec, StdioStreams
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.execs import ExecProcess
from worker.runtime.start_errors import CommandStartFailed

EXEC_RETENTION = 300.0  # seconds for which a finished exec can be inspected
EXIT_STREAM_FAILED = 255


@dataclass(eq=False)
class ExecInstance:
    """Represents one exec. `handle` is None until it starts, and `exit_code` until it exits."""

    id: str
    container: Container
    config: ExecRequest
    starting: bool = False
    handle: ExecProcess | None = None
    exit_code: int | None = None
    has_stream_failed: bool = False  # the daemon has lost input or output of an attached client
    ended_at: float = 0.0
    start_attempted: asyncio.Event = field(default_factory=asyncio.Event)
    exited: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def running(self) -> bool:
        return self.handle is not None and self.exit_code is None

    def is_expired(self, cutoff: float) -> bool:
        """Return whether the exec exited before `cutoff` (monotonic seconds) or can no longer start."""
        if self.exit_code is not None:
            return self.ended_at < cutoff
        return not self.starting and not self.container.running

    def inspect(self) -> dict[str, Any]:
        """Return the response to GET /exec/{id}/json."""
        request = self.config
        exit_code = self.exit_code
        if self.has_stream_failed and not exit_code:
            exit_code = EXIT_STREAM_FAILED  # Docker's client reports success for 0 and for null
        return {
            "ID": self.id,
            "Running": self.running,
            "ExitCode": exit_code,
            "ProcessConfig": {
                "tty": request.tty,
                "entrypoint": request.cmd[0],
                "arguments": request.cmd[1:],
                "privileged": request.privileged,
                "user": request.user,
            },
            "OpenStdin": request.attach_stdin,
            "OpenStderr": request.attach_stderr,
            "OpenStdout": request.attach_stdout,
            "CanRemove": self.exit_code is not None,
            "ContainerID": self.container.id,
            "DetachKeys": request.detach_keys,
            "Pid": self.handle.pid if self.handle else 0,
        }


class ExecManager:
    """Manages all execs of a node."""

    def __init__(self, runtime: ConmonRuntime, events: EventBus) -> None:
        self._runtime = runtime
        self._events = events
        self._by_id: dict[str, ExecInstance] = {}

    def create(self, container: Container, wish: ExecRequest) -> ExecInstance:
        """Create an exec. Raises InvalidArgument for a missing command or unknown user, Conflict if the container cannot run it."""
        if not wish.cmd:
            raise InvalidArgument("No exec command specified")
        _check_can_exec(container)
        resolve_exec_user(container, wish)
        self._prune_expired()
        instance = ExecInstance(random_hex_id(), container, wish)
        self._by_id[instance.id] = instance
        self._publish(instance, f"exec_create: {' '.join(wish.cmd)}")
        return instance

    def get(self, id: str) -> ExecInstance:
        try:
            return self._by_id[id]
        except KeyError:
            raise NotFound(f"No such exec instance: {id}", ("exec", id)) from None

    def get_startable(self, id: str) -> ExecInstance:
        """Return an exec whose container can run it. Raises NotFound, or Conflict if the container is not running."""
        instance = self.get(id)
        _check_can_exec(instance.container)
        return instance

    def reserve_for_start(self, instance: ExecInstance) -> None:
        """Reserve an exec for starting. Raises Conflict if it has already been started."""
        if instance.exit_code is not None:
            raise Conflict(f"Error: Exec command {instance.id} has already run", ("exec", instance.id))
        if instance.starting:
            raise Conflict(f"Error: Exec command {instance.id} is already running", ("exec", instance.id))
        instance.starting = True

    async def start(
        self, instance: ExecInstance, console_size: list[int] | None = None, *, has_output_pipes: bool = False
    ) -> StdioStreams:
        """Start a reserved exec and return its streams, which the caller must close. A failed start records Docker's exit code.

        With `has_output_pipes`, the caller must also read and close the handle's `output_pipes`, which a terminal does not have.
        """
        request = (
            instance.config
            if console_size is None
            else msgspec.structs.replace(instance.config, console_size=console_size)
        )
        try:
            process = build_exec_process(instance.container, request)
            owner = map_to_host_ids(instance.container.pid, process["user"])
            spec = ExecSpec(
                id=instance.id,
                process=process,
                tty=request.tty,
                stdin=request.attach_stdin,
                owner=owner,
                has_output_pipes=has_output_pipes,
            )
            handle = await exec_between_freezes(self._runtime, instance.container, spec)
        except ShoalError as error:
            self._record_exit(instance, error.exit_code if isinstance(error, CommandStartFailed) else 126)
            raise
        apply_low_nofile_limit(handle.pid, instance.container.host_config.ulimits)
        if request.tty and request.console_size:
            with suppress(Conflict):  # it has already exited
                handle.resize(*request.console_size)  # some runtimes ignore the size in the process spec
        instance.handle = handle
        instance.start_attempted.set()
        self._publish(instance, f"exec_start: {' '.join(request.cmd)}")
        handle.on_exit(lambda code: self._on_exit(instance, code))
        return handle.streams

    async def resize(self, id: str, height: int, width: int) -> None:
        """Resize the exec's terminal, waiting for a start in progress. Raises Conflict if it is not running."""
        instance = self.get(id)
        if instance.starting:
            await instance.start_attempted.wait()
        if instance.handle is None or not instance.running:
            raise Conflict(f"exec {id} is not running", ("exec", id))
        instance.handle.resize(height, width)

    def hang_up(self, instance: ExecInstance) -> None:
        """Send SIGHUP to an exec whose client has disconnected, since no client can reattach to it."""
        if instance.handle is not None and instance.running:
            instance.handle.hang_up()

    def publish_detach_event(self, instance: ExecInstance) -> None:
        self._publish(instance, "exec_detach")

    def _on_exit(self, instance: ExecInstance, code: int) -> None:
        self._record_exit(instance, code)
        self._publish(instance, "exec_die", exitCode=str(code))

    def _record_exit(self, instance: ExecInstance, code: int) -> None:
        instance.exit_code = code
        instance.ended_at = time.monotonic()
        instance.start_attempted.set()
        instance.exited.set()

    def _prune_expired(self) -> None:
        cutoff = time.monotonic() - EXEC_RETENTION
        self._by_id = {id: instance for id, instance in self._by_id.items() if not instance.is_expired(cutoff)}

    def _publish(self, instance: ExecInstance, action: str, **attributes: str) -> None:
        container = instance.container
        attributes = container.event_attributes | {"execID": instance.id} | attributes
        self._events.publish("container", action, container.id, attributes)


def _check_can_exec(container: Container) -> None:
    if container.restarting:
        raise Conflict(f"Container {container.id} is restarting, wait until the container is running")
    check_not_suspended(container)
    if container.paused:
        raise Conflict(f"Container {container.name} is paused, unpause the container before exec")
    if not container.running:
        raise Conflict(f"container {container.id} is not running", ("container", container.id))
