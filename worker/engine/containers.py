"""Provides the container operations that the API, the session and other worker components call.

This is a facade without HTTP: each method delegates to the module that implements it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any

import msgspec

from common.api.filters import QueryFilters
from common.errors import InvalidArgument
from common.model.container import ContainerConfig, EndpointSettings, HostConfig, NetworkingConfig
from common.model.shared import Mount
from common.settings import DaemonSettings
from worker.engine.container.background import BackgroundTasks
from worker.engine.container.container import Container
from worker.engine.container.deps import ContainerDeps
from worker.engine.container.index import ContainerIndex
from worker.engine.container.log_archive import TaskLogArchive
from worker.engine.container.record import ContainerState
from worker.engine.container.store import ContainerStore
from worker.engine.lifecycle import creation, network_connect, removal, running, stopping, update
from worker.engine.lifecycle.limit_watch import watch_limits
from worker.engine.lifecycle.recovery import recover_containers
from worker.engine.lifecycle.running import StopHook
from worker.engine.lifecycle.update import ContainerUpdateRequest
from worker.engine.spec import links
from worker.engine.spec.mounts import InheritedStorage
from worker.engine.views import listing
from worker.engine.views.inspect import inspect_container
from worker.host.events import EventBus
from worker.host.userns import UserNamespace
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.base import LogReader
from worker.runtime.conmon import ConmonRuntime
from worker.volumes.local import LocalVolumeStore


def find_user_namespace(index: ContainerIndex, namespace: UserNamespace, id: str) -> UserNamespace | None:
    """Return the user namespace mapping for a container ID or image mount ID, or None if it uses the host's users."""
    container = index.find(id.partition(".")[0])
    return namespace if container is not None and namespace.is_remapped(container.host_config) else None


class ContainerManager:
    """Manages a node's containers. Call `recover_containers()`, then `run()`. `close()` leaves the containers running."""

    def __init__(
        self,
        settings: DaemonSettings,
        events: EventBus,
        runtime: ConmonRuntime,
        images: LocalImageStore,
        volumes: LocalVolumeStore,
        networks: LocalNetworkManager,
        index: ContainerIndex,
        user_namespace: UserNamespace,
        blocks_outbound: Callable[[], bool],
    ) -> None:
        self._starts_allowed = asyncio.Event()
        self._starts_allowed.set()
        self.log_archive = TaskLogArchive(settings)
        self._deps = ContainerDeps(
            settings,
            events,
            runtime,
            images,
            volumes,
            networks,
            index,
            ContainerStore(settings),
            BackgroundTasks(),
            user_namespace,
            self.log_archive,
            blocks_outbound,
        )

    async def recover_containers(self) -> None:
        """Recover after a daemon restart: adopt running containers and clean up interrupted operations."""
        self._deps.store.create_dirs()
        await asyncio.to_thread(self._deps.user_namespace.start_up)
        await recover_containers(self._deps)

    async def run(self) -> None:
        self._deps.background.spawn("watch limits", watch_limits(self._deps))
        await self._deps.background.run()

    def spawn_background(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        self._deps.background.spawn(name, work)

    async def close(self) -> None:
        self._deps.background.close()
        await self._deps.store.wait_for_saved_states()

    def block_starts(self) -> None:
        """Make `start` wait until the daemon exits."""
        self._starts_allowed.clear()

    async def stop_for_shutdown(self, containers: Sequence[Container]) -> None:
        """Stop containers without recording their exits, so that they restart after the reboot. Call after `run()` is canceled."""
        await stopping.stop_all_for_shutdown(self._deps, containers)

    def get(self, ref: str) -> Container:
        """Look up a container by name, ID or unique ID prefix. Raises NotFound, InvalidArgument."""
        return self._deps.index.get(ref)

    def list(self) -> Sequence[Container]:
        return sorted(self._deps.index, key=lambda c: c.record.created, reverse=True)

    async def create(
        self,
        name: str,
        config: ContainerConfig,
        host: HostConfig,
        networking: NetworkingConfig,
        files: Sequence[Mount] = (),
        inherited: InheritedStorage | None = None,
        *,
        has_startup_probes: bool = False,
    ) -> Container:
        """Create a container. `files` are a task's secrets and configs, which are mounted but hidden from the API.

        Raises InvalidArgument, Unsupported, NotFound (image), Conflict (name).
        """
        container, _ = await creation.create_container(
            self._deps,
            name,
            config,
            host,
            networking,
            files,
            inherited=inherited,
            has_startup_probes=has_startup_probes,
        )
        return container

    async def create_with_warnings(
        self,
        name: str,
        config: ContainerConfig,
        host: HostConfig,
        networking: NetworkingConfig,
        *,
        non_recursive_read_only: bool = False,
        check_mounts: creation.MountCheck | None = None,
    ) -> tuple[Container, Sequence[str]]:
        """Create a container and return it with warnings. `non_recursive_read_only` keeps submounts of read-only binds writable."""
        return await creation.create_container(
            self._deps,
            name,
            config,
            host,
            networking,
            non_recursive_read_only=non_recursive_read_only,
            check_mounts=check_mounts,
        )

    async def create_exited(
        self, id: str, config: ContainerConfig, host: HostConfig, state: ContainerState
    ) -> Container:
        """Create a container that has already run elsewhere. The caller imports its files and log. Raises as `create` does."""
        container, _ = await creation.create_container(self._deps, "", config, host, NetworkingConfig(), id=id)
        container.set_state(**msgspec.structs.asdict(state))
        await self._deps.store.wait_for_saved_states()
        return container

    async def start(self, ref: str) -> bool:
        """Start a container. Return False if it is already running."""
        await self._starts_allowed.wait()
        return await running.start_container(self._deps, self.get(ref))

    async def stop(self, ref: str, hook: StopHook, timeout: int | None = None, signal: str = "") -> bool:
        """Stop a container on a user's request. Return False if it is not running.

        `timeout` is the number of seconds before SIGKILL: negative for never, None for the container's setting. `hook` wraps the
        stop, and may raise to reject it.
        """
        container = self.get(ref)
        async with hook(container, timeout):
            return await stopping.stop_container(self._deps, container, timeout, signal, hold=True)

    async def stop_permanently(self, ref: str) -> None:
        """Stop a container and prevent it from starting again, even if a user restart is in progress."""
        container = self.get(ref)
        container.is_final_run = True
        await stopping.stop_container(self._deps, container)

    async def restart(self, ref: str, hook: StopHook, timeout: int | None = None, signal: str = "") -> None:
        await running.restart_container(self._deps, self.get(ref), timeout, signal, hook)

    async def kill(self, ref: str, signal: str = "") -> None:
        await stopping.kill(self._deps, self.get(ref), signal)

    async def notify(self, ref: str, signal: str) -> None:
        await stopping.notify(self._deps, self.get(ref), signal)

    async def end_input(self, ref: str) -> None:
        await stopping.end_input(self._deps, self.get(ref))

    async def pause(self, ref: str) -> None:
        await stopping.pause(self._deps, self.get(ref))

    async def unpause(self, ref: str) -> None:
        await stopping.unpause(self._deps, self.get(ref))

    def rename(self, ref: str, name: str) -> None:
        creation.rename_container(self._deps, self.get(ref), name)

    async def update(self, ref: str, request: ContainerUpdateRequest) -> Sequence[str]:
        """Update a container's limits and restart policy, and return warnings."""
        return await update.update_container(self._deps, self.get(ref), request)

    def wait(self, ref: str, condition: str = "not-running") -> asyncio.Future[ContainerState]:
        """Return a future for the container's state once `condition` holds: not-running (possibly already true), next-exit or removed."""
        container = self.get(ref)
        if condition == "removed":
            return container.removed.next_occurrence()
        if condition not in ("", "not-running", "next-exit"):
            raise InvalidArgument(f"invalid condition: {condition!r}: use not-running, next-exit or removed")
        future = container.ended.next_occurrence()
        if condition != "next-exit" and not container.active:
            future.set_result(container.state)
        return future

    async def remove(self, ref: str, *, force: bool = False, volumes: bool = False) -> None:
        await removal.remove_container(self._deps, self.get(ref), force=force, volumes=volumes)

    def remove_link(self, name: str) -> None:
        """Remove a link by its name, such as "web/database"."""
        links.remove_link(self._deps, name)

    async def prune(self, filters: QueryFilters) -> tuple[Sequence[str], int]:
        """Remove stopped containers. Return their IDs and the bytes reclaimed."""
        return await removal.prune_containers(self._deps, self.list(), filters)

    async def connect_network(self, ref: str, network: str, settings: EndpointSettings) -> None:
        await network_connect.connect_to_network(self._deps, self.get(ref), network, settings)

    async def disconnect_network(self, ref: str, network: str, *, force: bool = False) -> None:
        await network_connect.disconnect_from_network(self._deps, self.get(ref), network, force=force)

    def logs(self, ref: str) -> LogReader:
        """Return a log reader that follows across restarts, unlike `docker logs`, which ends with the run."""
        container = self.get(ref)
        return self._deps.runtime.log(container.id, container.log_path, container.iter_runs)

    def open_archived_log(self, path: Path) -> LogReader:
        return self._deps.runtime.log("", path)

    async def inspect(self, ref: str, *, size: bool = False) -> dict[str, Any]:
        """Return the response to GET /containers/{id}/json. `ref` may be a link name, such as "web/database"."""
        container = links.find_link_target(self._deps.index, ref) if "/" in ref.removeprefix("/") else self.get(ref)
        return await inspect_container(self._deps, container, size=size)

    async def list_summaries(
        self, filters: QueryFilters, *, all: bool = False, limit: int = 0, size: bool = False
    ) -> Sequence[dict[str, Any]]:
        """Return the response to GET /containers/json."""
        return await listing.list_container_summaries(self._deps, self.list(), filters, all=all, limit=limit, size=size)

    async def disk_usage(self) -> Sequence[dict[str, Any]]:
        """Return the containers section of GET /system/df."""
        return await self.list_summaries(QueryFilters(), all=True, size=True)
