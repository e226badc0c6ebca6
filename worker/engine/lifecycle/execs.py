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

from common import limits
from common.errors import Conflict, InvalidArgument, NotFound, ShoalError
from common.ids import hex_id
from worker.engine.bundle.exec_spec import ExecRequest, build_exec_process, resolve_exec_user
from worker.engine.container.container import Container
from worker.engine.spec.ulimits import apply_low_nofile_limit
from worker.host.events import EventBus
from worker.host.userns import map_to_host_ids
from worker.runtime.base import ExecSpec, StdioStreams
from worker.runtime.conmon import ConmonRuntime
from worker.runtime.execs import ExecProcess
from worker.runtime.start_errors import StartFailed

EXEC_RETENTION = 300.0  # seconds for which a finished exec can be inspected


@dataclass(eq=False)
class ExecInstance:
    """Represents one exec. `wish` is its request. `handle` is None until it starts, and `exit_code` until it exits."""

    id: str
    container: Container
    wish: ExecRequest
    starting: bool = False
    handle: ExecProcess | None = None
    exit_code: int | None = None
    ended_at: float = 0.0
    begun: asyncio.Event = field(default_factory=asyncio.Event)  # set once it has started or failed to
    over: asyncio.Event = field(default_factory=asyncio.Event)  # set once the exit code is known

    @property
    def running(self) -> bool:
        return self.handle is not None and self.exit_code is None

    def is_expired(self, limit: float) -> bool:
        """Return whether the exec exited before `limit` (monotonic seconds) or can no longer start."""
        if self.exit_code is not None:
            return self.ended_at < limit
        return not self.starting and not self.container.running

    def inspect(self) -> dict[str, Any]:
        """Return the response to GET /exec/{id}/json."""
        wish = self.wish
        return {
            "ID": self.id,
            "Running": self.running,
            "ExitCode": self.exit_code,
            "ProcessConfig": {
                "tty": wish.tty,
                "entrypoint": wish.cmd[0],
                "arguments": wish.cmd[1:],
                "privileged": wish.privileged,
                "user": wish.user,
            },
            "OpenStdin": wish.attach_stdin,
            "OpenStderr": wish.attach_stderr,
            "OpenStdout": wish.attach_stdout,
            "CanRemove": self.exit_code is not None,
            "ContainerID": self.container.id,
            "DetachKeys": wish.detach_keys,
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
        limits.check_environment(wish.env or ())
        _check_can_exec(container)
        resolve_exec_user(container, wish)
        self._prune_expired()
        made = ExecInstance(hex_id(), container, wish)
        self._by_id[made.id] = made
        self._publish(made, f"exec_create: {' '.join(wish.cmd)}")
        return made

    def get(self, id: str) -> ExecInstance:
        try:
            return self._by_id[id]
        except KeyError:
            raise NotFound(f"No such exec instance: {id}", ("exec", id)) from None

    def get_startable(self, id: str) -> ExecInstance:
        """Return an exec whose container can run it. Raises NotFound, or Conflict if the container is not running."""
        found = self.get(id)
        _check_can_exec(found.container)
        return found

    def claim(self, claimed: ExecInstance) -> None:
        """Reserve an exec for starting. Raises Conflict if it has already been started."""
        if claimed.exit_code is not None:
            raise Conflict(f"Error: Exec command {claimed.id} has already run", ("exec", claimed.id))
        if claimed.starting:
            raise Conflict(f"Error: Exec command {claimed.id} is already running", ("exec", claimed.id))
        claimed.starting = True

    async def start(self, claimed: ExecInstance, console_size: list[int] | None = None) -> StdioStreams:
        """Start a claimed exec and return its streams, which the caller must close. A failed start ends it with Docker's exit code."""
        wish = (
            claimed.wish if console_size is None else msgspec.structs.replace(claimed.wish, console_size=console_size)
        )
        try:
            wanted = build_exec_process(claimed.container, wish)
            owner = map_to_host_ids(claimed.container.pid, wanted["user"])
            spec = ExecSpec(id=claimed.id, process=wanted, tty=wish.tty, stdin=wish.attach_stdin, owner=owner)
            handle = await self._runtime.exec(claimed.container.id, spec)
        except ShoalError as error:
            self._record_exit(claimed, error.exit_code if isinstance(error, StartFailed) else 126)
            raise
        apply_low_nofile_limit(handle.pid, claimed.container.host.ulimits)
        if wish.tty and wish.console_size:
            with suppress(Conflict):  # it has already exited
                handle.resize(*wish.console_size)  # some runtimes ignore the size in the process spec
        claimed.handle = handle
        claimed.begun.set()
        self._publish(claimed, f"exec_start: {' '.join(wish.cmd)}")
        handle.on_exit(lambda code: self._on_exit(claimed, code))
        return handle.streams

    async def resize(self, id: str, height: int, width: int) -> None:
        """Resize the exec's terminal, waiting for a start in progress. Raises Conflict if it is not running."""
        found = self.get(id)
        if found.starting:
            await found.begun.wait()
        if found.handle is None or not found.running:
            raise Conflict(f"exec {id} is not running", ("exec", id))
        found.handle.resize(height, width)

    def hang_up(self, left: ExecInstance) -> None:
        """Send SIGHUP to an exec whose client has disconnected, since no client can reattach to it."""
        if left.handle is not None and left.running:
            left.handle.hang_up()

    def publish_detach(self, left: ExecInstance) -> None:
        """Publish the event for a client that typed the detach keys."""
        self._publish(left, "exec_detach")

    def _on_exit(self, dead: ExecInstance, code: int) -> None:
        self._record_exit(dead, code)
        self._publish(dead, "exec_die", exitCode=str(code))

    def _record_exit(self, over: ExecInstance, code: int) -> None:
        over.exit_code = code
        over.ended_at = time.monotonic()
        over.begun.set()
        over.over.set()

    def _prune_expired(self) -> None:
        limit = time.monotonic() - EXEC_RETENTION
        self._by_id = {id: kept for id, kept in self._by_id.items() if not kept.is_expired(limit)}

    def _publish(self, about: ExecInstance, action: str, **attributes: str) -> None:
        container = about.container
        attributes = container.event_attributes | {"execID": about.id} | attributes
        self._events.publish("container", action, container.id, attributes)


def _check_can_exec(container: Container) -> None:
    if container.restarting:
        raise Conflict(f"Container {container.id} is restarting, wait until the container is running")
    if container.paused:
        raise Conflict(f"Container {container.name} is paused, unpause the container before exec")
    if not container.running:
        raise Conflict(f"container {container.id} is not running", ("container", container.id))
