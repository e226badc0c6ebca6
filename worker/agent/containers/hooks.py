"""Runs post_start and pre_stop hooks in a task's container, with the failure semantics of `docker compose`.

Pending hooks are stored in the container's annotations, so they are known after a daemon restart. A task is not healthy until its
post_start hooks finish, and fails if any of them fails. If a pre_stop hook fails, the container keeps running. A user's stop then
returns the error. A manager's stop is retried until the container's stop timeout, and then proceeds anyway.
"""

from __future__ import annotations

import asyncio

import msgspec
import structlog

from common.errors import Conflict
from common.model import ContainerSpec
from common.model.service import Hook
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import Container
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.commands import run_container_command
from worker.engine.lifecycle.execs import ExecManager
from worker.engine.lifecycle.freezer import is_suspended_past_deadline
from worker.engine.lifecycle.stopping import DEFAULT_STOP_TIMEOUT
from worker.host.events import EventBus

POST_START_ANNOTATION, PRE_STOP_ANNOTATION = "shoal.post-start", "shoal.pre-stop"
POST_START_DONE_ANNOTATION = (
    "shoal.post-start.ran"  # "START_TIME HOOKS" of the last run that completed them; later runs repeat the hooks
)
POST_START_EVENT = "post_start"  # published when the post_start hooks finish

log = structlog.get_logger()


def _run_id(container: Container) -> str:
    return container.state.started_at.isoformat() if container.state.started_at else ""


def _pending_post_start(container: Container) -> str:
    """Return the encoded post_start hooks that have not yet completed in the container's current run."""
    annotations = container.host_config.annotations
    run, _, commands = annotations.get(POST_START_DONE_ANNOTATION, "").partition(" ")
    return annotations.get(POST_START_ANNOTATION, "" if run == _run_id(container) else commands)


def hook_annotations(spec: ContainerSpec) -> dict[str, str]:
    by_name = {POST_START_ANNOTATION: spec.post_start, PRE_STOP_ANNOTATION: spec.pre_stop}
    return {name: msgspec.json.encode(hooks).decode() for name, hooks in by_name.items() if hooks}


class LifecycleHooks:
    def __init__(self, events: EventBus, containers: ContainerManager, execs: ExecManager) -> None:
        self._events = events
        self._containers = containers
        self._execs = execs
        self._failures: dict[str, str] = {}  # by container ID
        self._stop_deadlines: dict[str, float] = {}  # by container ID: how long hooks may delay the stop

    def is_post_start_pending(self, container: Container) -> bool:
        return container.running and bool(_pending_post_start(container))

    def get_failure(self, container: Container) -> str:
        return self._failures.get(container.id, "")

    def clear_state(self, container_id: str) -> None:
        self._failures.pop(container_id, None)
        self._stop_deadlines.pop(container_id, None)

    def fail_if_interrupted(self, container: Container) -> None:
        """Fail the task if a daemon restart interrupted its post_start hooks, because their effect is unknown."""
        if self.is_post_start_pending(container):
            self._failures[container.id] = "the post_start hooks were interrupted by a daemon restart"

    def launch_post_start(self, container: Container) -> None:
        """Start the post_start hooks in the background, so that they do not block a stop."""
        if self.is_post_start_pending(container):
            self._containers.spawn_background(f"post_start of {container.name}", self.run_post_start(container))

    async def run_post_start(self, container: Container) -> None:
        run, commands = _run_id(container), _pending_post_start(container)
        error = await self._run_all(container, POST_START_ANNOTATION, commands)
        if not container.running or run != _run_id(container) or (error and container.state.manually_stopped):
            return  # stopped while the hooks ran
        if error:
            self._failures[container.id] = error
        else:
            annotations = {
                name: text for name, text in container.host_config.annotations.items() if name != POST_START_ANNOTATION
            }
            annotations |= {POST_START_DONE_ANNOTATION: f"{run} {commands}"} if commands else {}
            container.set_record(host=msgspec.structs.replace(container.host_config, annotations=annotations))
        self._events.publish("container", POST_START_EVENT, container.id, container.event_attributes)

    async def run_pre_stop(self, container: Container) -> None:
        """Run the pre_stop hooks for a manager's stop. Raises Conflict if one fails and there is still time to retry."""
        deadline = self._stop_deadlines.setdefault(container.id, _pre_stop_deadline(container))
        if error := await self._run_pre_stop_until(container, deadline):
            if asyncio.get_running_loop().time() < deadline:
                raise Conflict(f"container stop postponed: {error}", ("container", container.id))
            log.warning("pre_stop hook failed, stopping container anyway", container=container.name, reason=error)

    async def run_manual_pre_stop(self, container: Container) -> None:
        """Run the pre_stop hooks for a user's stop. Raises Conflict if one fails."""
        if error := await self._run_pre_stop_until(container, _pre_stop_deadline(container)):
            raise Conflict(f"cannot stop container: {error}", ("container", container.id))

    async def _run_pre_stop_until(self, container: Container, deadline: float) -> str:
        """Run the pre_stop hooks until `deadline`. Return the error that prevents the stop, or ""."""
        commands = container.host_config.annotations.get(PRE_STOP_ANNOTATION)
        if not commands or not container.running or self.get_failure(container):
            return ""
        if is_suspended_past_deadline(container):  # nothing may run in it, and the stop kills it
            return ""
        try:
            async with asyncio.timeout_at(deadline):
                error = await self._run_all(container, PRE_STOP_ANNOTATION, commands)
        except TimeoutError:
            error = "the pre_stop hooks timed out"
        return error if container.running else ""

    async def _run_all(self, container: Container, name: str, commands: str) -> str:
        """Run the hooks in order. Return the first error, or ""."""
        try:
            hooks = msgspec.json.decode(commands, type=list[Hook])
        except msgspec.DecodeError as error:
            return f"invalid annotation {name}: {error}"
        for hook in hooks:
            if failure := await self._run_hook(container, hook):
                command = " ".join(hook.command)
                return f"{name.removeprefix('shoal.').replace('-', '_')} command {command!r} {failure}"
        return ""

    async def _run_hook(self, container: Container, hook: Hook) -> str:
        request = ExecRequest(
            cmd=hook.command,
            user=hook.user,
            privileged=hook.privileged,
            working_dir=hook.working_dir,
            env=hook.env,
        )
        return await run_container_command(self._execs, container, request)


def _pre_stop_deadline(container: Container) -> float:
    """Return the deadline, in event loop time, for pre_stop hooks that start now."""
    return asyncio.get_running_loop().time() + max(container.config.stop_timeout or 0, DEFAULT_STOP_TIMEOUT)
