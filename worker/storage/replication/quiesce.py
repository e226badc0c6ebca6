"""Quiesces a volume for replication and backups, by freezing its writers and running the user's hooks."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import datetime

from common.aio.duties import defer_cancellation
from common.errors import NotFound, Unavailable
from common.model import Task, TaskState, VolumePlacementSpec
from common.notation.renamed import MOUNT_LABELS
from common.one_off import ONE_OFF_LABEL
from common.specs.volume_labels import LABEL_PREFIX
from common.specs.volume_names import SLOT_TEMPLATE
from worker.engine.bundle.exec_spec import ExecRequest
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.commands import run_container_command
from worker.engine.lifecycle.execs import ExecManager
from worker.engine.lifecycle.freezer import MAX_FREEZE_SECONDS, freeze_containers
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.volumes.local import LocalVolumeStore

HOOK_TIMEOUT = 6 * 3600.0  # seconds; long enough to dump a large database
_SUSPENSION_POLL_INTERVAL = 0.2  # seconds


class VolumeQuiescer:
    """Finds, freezes and releases the containers that use a volume."""

    def __init__(self, volumes: LocalVolumeStore, containers: ContainerManager, execs: ExecManager) -> None:
        self._volumes = volumes
        self._containers = containers
        self._execs = execs

    @asynccontextmanager
    async def quiesced(self, *names: str) -> AsyncIterator[list[Container]]:
        """Freeze the volumes' writers and block new ones while the block runs. Yield the frozen containers. Raises Unavailable."""
        async with AsyncExitStack() as stack:
            # a fixed lock order prevents deadlocks
            users = self._find_all_writers(names)
            for container in users:
                await stack.enter_async_context(container.lock)
            for name in sorted(names):
                await stack.enter_async_context(self._volumes.lock_volume(name))
            writers = [each for each in self._find_all_writers(names) if each.running and not each.paused]
            if any(container not in users for container in writers):
                raise Unavailable(
                    f"a container started using volume {' or '.join(names)} while its writers were being paused: try again"
                )
            try:
                async with freeze_containers(writers):
                    yield writers
            except TimeoutError:
                raise Unavailable(
                    f"{describe_long_pause(names)}. Try again under a lower write load, or stop them first"
                ) from None

    def _find_all_writers(self, names: Sequence[str]) -> list[Container]:
        by_id = {writer.id: writer for name in names for writer in self.find_writers(name)}
        return [by_id[id] for id in sorted(by_id)]

    @asynccontextmanager
    async def copy_hooks(self, spec: VolumePlacementSpec, tasks: Mapping[str, Task]) -> AsyncIterator[None]:
        """Run the volume's pre-copy hooks, then the block, then its post-copy hooks, even after a failure.
        `tasks` holds this node's tasks by ID. Raises Unavailable.
        """
        # A one-off command mounts the volume like its service, but does not run the process that the hooks address.
        writers = [c for c in self.find_writers(spec.name) if c.running and ONE_OFF_LABEL not in c.labels]
        pre_hooks = _find_hook_commands(writers, tasks, spec.name, "pre_copy") if spec.pre_copy else []
        post_hooks = _find_hook_commands(writers, tasks, spec.name, "post_copy") if spec.post_copy else []
        try:
            # If it kept running, it could take a lock after the post-copy hook has released it.
            await self._run_hooks(pre_hooks, "pre_copy", stops_on_cancel=bool(post_hooks))
            yield
        finally:
            with defer_cancellation("fencing has paused its containers"):
                await _wait_while_suspended([container for container, _ in post_hooks])
            await self._run_hooks(post_hooks, "post_copy")

    async def _run_hooks(
        self, commands: Sequence[tuple[Container, list[str]]], hook: str, *, stops_on_cancel: bool = False
    ) -> None:
        for container, command in commands:
            with defer_cancellation(f"its {hook} hook is still running"):
                problem = await run_container_command(
                    self._execs, container, ExecRequest(cmd=command), HOOK_TIMEOUT, stops_on_cancel=stops_on_cancel
                )
            if problem:
                raise Unavailable(f"{hook} hook {shlex.join(command)!r} in container {container.name} {problem}")

    async def wait_for_stopping_tasks(self, name: str, tasks: Mapping[str, Task]) -> None:
        """Wait until the tasks that use the volume and are being shut down have exited. `tasks` holds this node's tasks by ID."""
        for id in self._volumes.containers_using(name):
            with suppress(NotFound):  # the holder is a sync, a backup or a deleted container
                container = self._containers.get(id)
                task = tasks.get(container.labels.get(TASK_LABEL, ""))
                is_stopping = task is None or task.desired_state.order >= TaskState.SHUTDOWN.order
                if TASK_LABEL in container.labels and is_stopping and container.is_alive:
                    async for _ in container.iter_runs():
                        pass

    async def release_volume(self, name: str) -> None:
        """Release the volume from containers that were created but never started, so that it can be renamed or moved.

        A container holds its volumes from creation until exit. If its task is canceled before it starts, it would hold them forever.
        """
        for id in self._volumes.containers_using(name):
            try:
                container = self._containers.get(id)
            except NotFound:  # the holder is a sync, a backup or a deleted container
                continue
            if container.state.status == "created":
                async with container.lock:
                    if not container.active:
                        await self._volumes.mark_container_stopped(name, container.id)

    def has_writer_since(self, name: str, since: datetime) -> bool:
        """Return whether a container with write access to the volume is running, or was started at or after `since`."""
        users = self.find_writers(name)
        return any(
            user.running or (user.state.started_at is not None and user.state.started_at >= since) for user in users
        )

    def last_resumed_at(self, name: str) -> float:
        """Return the monotonic time at which fencing last resumed a writer of the volume, or 0."""
        return max((writer.resumed_at for writer in self.find_writers(name)), default=0.0)

    def has_live_writer(self, name: str) -> bool:
        return any(writer.is_alive for writer in self.find_writers(name))

    def has_standalone_writer(self, name: str) -> bool:
        return any(TASK_LABEL not in writer.labels for writer in self.find_writers(name))

    def iter_writer_pids(self, name: str) -> Iterator[int]:
        """Return the processes of the volume's writers. Consume the result in a thread, because that reads their cgroups."""
        bundles = [OciBundleLayout(writer.id, writer.bundle) for writer in self.find_writers(name) if writer.is_alive]
        return (pid for bundle in bundles for pid in Cgroup(bundle.cgroup_path()).pids())

    def find_host_path_writers(self, path: str) -> list[Container]:
        """Return all containers, running or not, that have a writable bind mount of the host path."""
        return [
            container
            for container in self._containers.list()
            if any(mount.rw and mount.type == "bind" and mount.source == path for mount in container.record.mounts)
        ]

    def find_writers(self, name: str) -> list[Container]:
        """Return all containers, running or not, with write access to the volume, including through a bind mount."""
        directory = self._volumes.get(name).mountpoint
        return [
            container
            for container in self._containers.list()
            if any(
                mount.rw
                and (mount.name == name if mount.type == "volume" else f"{mount.source}/".startswith(f"{directory}/"))
                for mount in container.record.mounts
            )
        ]


def describe_long_pause(names: Sequence[str]) -> str:
    return (
        f"volume {' or '.join(names)} changes too quickly to snapshot: its containers would be paused for more than "
        f"{MAX_FREEZE_SECONDS} seconds"
    )


async def _wait_while_suspended(containers: Sequence[Container]) -> None:
    """Wait until fencing resumes or kills the containers, which would otherwise keep a lock that their pre-copy hook took.

    A canceled copy does not wait, because that would keep the daemon from exiting.
    """
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        return
    while any(container.suspended for container in containers):  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(_SUSPENSION_POLL_INTERVAL)


def _find_hook_commands(
    writers: Sequence[Container], tasks: Mapping[str, Task], volume: str, hook: str
) -> list[tuple[Container, list[str]]]:
    """Pair each writer with the command that its own task spec declares for the volume.

    A command from another service must never run here: its author might not be allowed to enter this container.
    """
    declared = (
        (writer, _read_hook_command(tasks.get(writer.labels.get(TASK_LABEL, "")), volume, hook)) for writer in writers
    )
    commands = [(writer, command) for writer, command in declared if command]
    if writers and not commands:
        raise Unavailable(
            f"no container that writes to volume {volume} declares the hook {LABEL_PREFIX}{hook}: set that label on the mount of "
            "the service that writes to it, or replace the service's tasks with `shoal service update --force`"
        )
    return commands


def _read_hook_command(task: Task | None, volume: str, hook: str) -> list[str]:
    if task is None or task.spec is None or task.spec.container_spec is None:
        return []
    label = MOUNT_LABELS.old_name(f"{LABEL_PREFIX}{hook}")
    for mount in task.spec.container_spec.mounts:
        if mount.volume_options and SLOT_TEMPLATE.sub(str(task.slot), mount.source) == volume:
            with suppress(ValueError):  # the label predates hooks and may not be a valid command
                if command := shlex.split(mount.volume_options.labels.get(label, "")):
                    return command
    return []
