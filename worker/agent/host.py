"""Implements TaskContainerHost on top of the container engine."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass

import msgspec

from common.compose.runtime_policy import runtime_policy
from common.errors import Conflict, NotFound, ShoalError
from common.model import PortConfig, Task
from common.model.container import PortBinding
from common.net.tcp_sockets import TcpSocket, process_net_dir, read_tcp_sockets
from common.project_paths import CONFIG_FILE, PATH_KIND_LABEL
from common.protocol.wire import Assignments, LogRequest
from common.settings import DaemonSettings
from worker.agent.base import ContainerPhase, ObservedContainer
from worker.agent.containers import translate
from worker.agent.containers.docker_socket import with_daemon_socket
from worker.agent.containers.exit_message import has_exited_for_memory, read_exit_message
from worker.agent.containers.files import TaskSecretConfigFiles
from worker.agent.containers.hooks import POST_START_EVENT, LifecycleHooks
from worker.agent.containers.manual_stop import ManualStopHandler, TaskDrainer
from worker.agent.containers.naming import claim_container_name
from worker.agent.containers.one_off import release_if_abandoned, wait_for_claim
from worker.agent.containers.shared_namespaces import (
    SharedNamespaces,
    find_owner_services,
    list_sharers,
    order_sharers_first,
)
from worker.agent.containers.spare_memory import has_memory_for_replacements
from worker.agent.containers.start_check import check_container_can_start, waits_for_running_task
from worker.agent.containers.templates import build_template_context, task_name
from worker.agent.images.accepted_images import AcceptedImageReporter
from worker.agent.images.image_access import authorize_task_images
from worker.agent.images.images import ensure_task_images
from worker.agent.logs.archived_logs import read_archived_logs
from worker.agent.paths.project_mounts import ProjectMountPreparer
from worker.agent.preview_removal import PreviewDataRemover
from worker.agent.readiness.unix_sockets import list_socket_mounts
from worker.agent.readiness.web_port import default_web_port
from worker.agent.space.task_space import TaskSpaceProvider
from worker.agent.status.description import describe_local_node
from worker.agent.volumes.anonymous_volumes import SlotAnonymousVolumes
from worker.agent.volumes.salvage import SalvageVolumes
from worker.agent.volumes.slot_volume_retention import SlotVolumeRetention
from worker.agent.volumes.task_volumes import TaskVolumes
from worker.agent.volumes.volumes_from import resolve_volumes_from
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.container.record import MountPoint
from worker.engine.containers import ContainerManager
from worker.engine.lifecycle.limit_watch import LIMIT_EVENT
from worker.engine.lifecycle.log_forwarding import LOG_SERVER_EVENT
from worker.engine.spec.mounts import has_persistent_data
from worker.engine.synced_mounts import SyncedMounts
from worker.host.events import EventBus
from worker.images.distribution.distribution import RegistryOperations
from worker.images.store import LocalImageStore
from worker.network.assembly.networks import LocalNetworkManager
from worker.runtime.base import LogBatches, LogReader
from worker.runtime.cgroups import Cgroup
from worker.runtime.layout import OciBundleLayout
from worker.runtime.process import has_busy_thread
from worker.storage.fencing.lease import VolumeLease
from worker.volumes.local import LocalVolumeStore

OWNER_HOOK_TIMEOUT = 10.0  # seconds for the pre_stop hooks of a namespace's owner in a shutdown
# events that change the observed state, besides health_status
STATE_CHANGE_EVENTS = (
    "start",
    "die",
    "destroy",
    POST_START_EVENT,
    LOG_SERVER_EVENT,
    LIMIT_EVENT,
)


@dataclass(eq=False)
class EngineTaskHost:
    """Manages task containers, which it identifies by label. Call `list_containers` before any other method."""

    settings: DaemonSettings
    events: EventBus
    images: LocalImageStore
    distribution: RegistryOperations
    accepted_images: AcceptedImageReporter
    volumes: LocalVolumeStore
    networks: LocalNetworkManager
    containers: ContainerManager
    hooks: LifecycleHooks
    lease: VolumeLease
    task_volumes: TaskVolumes
    synced_mounts: SyncedMounts
    previews: PreviewDataRemover
    retention: SlotVolumeRetention
    space: TaskSpaceProvider

    def __post_init__(self) -> None:
        self._manual_stops = ManualStopHandler(self.hooks)
        self._slot_volumes = SlotAnonymousVolumes(self.containers, self.volumes)
        self._salvage = SalvageVolumes(self.volumes, self.task_volumes.is_service_active)
        self._files = TaskSecretConfigFiles(self.settings.state / "tasks")
        self._project_mounts = ProjectMountPreparer(self.images, self.volumes, self.synced_mounts)
        self._namespaces = SharedNamespaces(self.containers, None if self.settings.dev else self._is_ready_to_share)
        self._stops: dict[str, asyncio.Lock] = {}  # by container ID, from its first stop until it is removed
        self._sharing_tasks: set[str] = set()  # the IDs of those that join another service's namespace
        self._container_ids: dict[str, str] = {}
        self._created_versions: dict[str, int] = {}  # the spec version of each task that has not started
        self._restore_errors: dict[str, str] = {}  # by task ID
        self._forwarded_listeners: dict[str, set[TcpSocket]] = {}
        self._deferred_hooks: set[str] = set()  # the IDs of owners whose pre_stop hooks a shutdown has yet to run
        self._observed_at_ns = 0
        self._is_host_stopping = False

    async def list_containers(self) -> Mapping[str, ObservedContainer]:
        self._observed_at_ns = time.time_ns()
        self._container_ids = {
            container.labels[TASK_LABEL]: container.id
            for container in self.containers.list()
            if TASK_LABEL in container.labels
        }
        self._sharing_tasks = {
            task_id for task_id, id in self._container_ids.items() if find_owner_services(self.containers.get(id))
        }
        for task_id in self._files.task_ids():
            if task_id not in self._container_ids:
                self._files.remove(task_id)
        for id in self._container_ids.values():
            self.hooks.fail_if_interrupted(self.containers.get(id))
            await release_if_abandoned(self.containers, self.containers.get(id))
        await self.retention.recover()
        await self._salvage.recover(self._container_ids)
        return {task_id: self._inspect(id) for task_id, id in self._container_ids.items()}

    async def create_container(self, task: Task, assignments: Assignments) -> ObservedContainer:
        self._project_mounts.adopt_generations(assignments.tasks.get(task.id, task))
        if task.id in self._container_ids:
            return self._inspect(self._container_ids[task.id])
        await self.space.make_space(task.id)
        with self.space.blame_predecessor(task):
            return await self._create_container(task, assignments)

    async def _create_container(self, task: Task, assignments: Assignments) -> ObservedContainer:
        await self._prepare_images(task, assignments)
        task = _with_networks(task, assignments)
        for attachment in task.networks_attachments:
            if attachment.network is not None and attachment.network.spec.driver not in ("host", "null"):
                await self.networks.ensure_network(attachment.network, wait=True)
        node = describe_local_node(self.settings)
        context = build_template_context(task, node)
        host_config = await with_daemon_socket(translate.host_config(task, context), task, self.settings.socket)
        if sources := translate.container_spec(task).volumes_from:
            volumes_from = resolve_volumes_from(sources, self.containers.list())
            host_config = msgspec.structs.replace(host_config, volumes_from=volumes_from)
        volumes = [mount.source for mount in host_config.mounts or () if mount.type == "volume"]
        await self.previews.admit_task(task, volumes)
        await self.task_volumes.ensure_ready(task, volumes)
        await self.space.use_reserve(task.id)
        inherited = self._slot_volumes.find_inherited_storage(task, assignments)
        files = self._files.write(task, assignments, node)
        try:
            async with self._salvage.prepare(task, host_config.mounts) as mounts:
                container = await self.containers.create(
                    task_name(task),
                    translate.container_config(task, context),
                    msgspec.structs.replace(host_config, mounts=mounts),
                    translate.networking_config(task),
                    files,
                    inherited,
                    has_startup_probes=runtime_policy(task.service_annotations).guards_updates,
                )
        except BaseException:
            self._files.remove(task.id)
            raise
        self._container_ids[task.id] = container.id
        if find_owner_services(container):
            self._sharing_tasks.add(task.id)
        self._created_versions[task.id] = task.spec_version.index
        await self.retention.record_creation(container, task, inherited)
        self.task_volumes.request_report()
        if waits_for_running_task(task, assignments):
            await check_container_can_start(self.images, container.record)
        return self._inspect(container.id)

    async def _prepare_images(self, task: Task, assignments: Assignments) -> None:
        records = self.accepted_images.records
        await ensure_task_images(self.images, self.distribution, task, assignments, records)
        await authorize_task_images(self.images, self.distribution, task, assignments, self.containers.list, records)
        self.accepted_images.add_task(task)

    async def start(self, task_id: str) -> ObservedContainer:
        id = self._container_id(task_id)
        container = self.containers.get(id)
        await wait_for_claim(container)
        await self.task_volumes.wait_for_predecessor(container)
        await self.space.make_space(task_id)
        await self.space.use_reserve(task_id)
        await self.retention.record_use(container, is_starting=True)
        await self.lease.admit_task(container)
        version = self._created_versions.pop(task_id, None)
        self._restore_errors[task_id] = await self.synced_mounts.restore_for_new_task(
            container, version, self.task_volumes.is_service_active
        )
        await self._project_mounts.prepare(container)
        if self._awaits_owner(container):
            return self._inspect(id)  # its owner has stopped meanwhile, and the agent starts it again later
        claim_container_name(self.containers, container)
        self._namespaces.bind(container)
        try:
            if await self.containers.start(id):
                self.hooks.launch_post_start(container)
        except ShoalError:
            if self._awaits_owner(container):
                return self._inspect(id)  # its owner has exited during the start, which is not this task's failure
            raise
        await self.lease.kill_if_expired(container)
        return await self._with_exit_message(self._inspect(id))

    def _awaits_owner(self, container: Container) -> bool:
        return not self.settings.dev and bool(self._namespaces.find_awaited_service(container))

    async def update_project_files(self, task: Task) -> None:
        self._project_mounts.adopt_generations(task)
        await self._project_mounts.update_running(self.containers.get(self._container_id(task.id)))

    async def refresh_secrets_and_configs(self, task: Task, assignments: Assignments) -> ObservedContainer:
        id = self._container_id(task.id)
        if await self._files.rewrite_and_check_signal_due(task, assignments, describe_local_node(self.settings)):
            with suppress(Conflict):  # not running: it reads the files when it starts
                await self.containers.notify(id, translate.container_spec(task).on_change)
            self._files.mark_signaled(task.id)
        return await self._with_exit_message(self._inspect(id))

    async def stop(self, task_id: str) -> ObservedContainer | None:
        try:
            container = self.containers.get(self._container_id(task_id))
            async with container.lock:
                pass  # let a start in progress finish, so that it can be stopped
            async with self._stops.setdefault(container.id, asyncio.Lock()):  # its owner may be stopping it too
                await self._stop_sharers(container)
                await self.lease.wait_for_resumption(container)
                await self.retention.record_use(container)
                await self.hooks.run_pre_stop(container)
                await self.containers.stop_permanently(container.id)
                await self._project_mounts.finish(container)
                await self.retention.trim(container)
            return await self._with_exit_message(self._inspect(self._container_id(task_id)))
        except NotFound:
            return None

    def has_stop_signal(self, task_id: str) -> bool:
        container = self._find_running(task_id)
        return container is not None and container.state.stopped_by_daemon

    async def has_memory_for_replacements(self) -> bool:
        stopping = [each for each in self.containers.list() if each.running and each.state.stopped_by_daemon]
        return await asyncio.to_thread(has_memory_for_replacements, stopping)

    async def kill(self, task_id: str) -> None:
        await self.containers.kill(self._container_id(task_id))

    async def _stop_sharers(self, owner: Container) -> None:
        """Stop the tasks in the owner's namespaces. Raises the first error, once the others have stopped."""
        if self.settings.dev or not self._sharing_tasks:
            return
        sharers = [each for each in list_sharers(self.containers.list(), owner) if each.state.status != "exited"]
        stops = (self.stop(sharer.labels[TASK_LABEL]) for sharer in sharers)
        for result in await asyncio.gather(*stops, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    def _is_ready_to_share(self, owner: Container) -> bool:
        """A route's port does not count, because a sharer may be the one that opens it."""
        if self._is_host_stopping or owner.id in self._stops or owner in self._manual_stops:
            return False
        return not self.hooks.is_post_start_pending(owner) and not self.hooks.get_failure(owner)

    async def list_tcp_sockets(self, task_id: str, *, listening: bool) -> list[TcpSocket]:
        container = self._find_running(task_id)
        if container is None:
            return []
        return await asyncio.to_thread(read_tcp_sockets, process_net_dir(container.state.pid), listening=listening)

    async def forward_ingress_port(self, task_id: str, listener: TcpSocket) -> None:
        container_id = self._container_id(task_id)
        forwarded = self._forwarded_listeners.setdefault(task_id, set())
        if listener not in forwarded:
            await self.networks.forward_ingress_port(container_id, listener)
            forwarded.add(listener)

    async def list_socket_mounts(self, task_id: str) -> tuple[str, ...]:
        container = self._find_running(task_id)
        if container is None:
            return ()
        targets = [point.destination for point in container.record.mounts if _can_hold_data(point)]
        if not targets:
            return ()
        return await asyncio.to_thread(list_socket_mounts, container.state.pid, targets)

    async def is_busy(self, task_id: str) -> bool:
        container = self._find_running(task_id)
        if container is None:
            return False
        return await asyncio.to_thread(lambda: has_busy_thread(_list_pids(container)))

    async def remove(self, task_id: str) -> None:
        if (id := self._container_ids.get(task_id)) is not None:
            with suppress(NotFound):
                await self.retention.remove_container(self.containers.get(id))
            self._container_ids.pop(task_id, None)
            self.hooks.clear_state(id)
            self._stops.pop(id, None)
        self._sharing_tasks.discard(task_id)
        self._forwarded_listeners.pop(task_id, None)
        self._created_versions.pop(task_id, None)
        self._restore_errors.pop(task_id, None)
        self._files.remove(task_id)
        await self._salvage.remove(task_id)

    async def watch(self) -> AsyncIterator[tuple[str, ObservedContainer | None]]:
        """Follow the engine's events. If the subscription falls behind, rescan all containers."""
        since = self._observed_at_ns
        while True:
            async for event in self.events.subscribe(since_nano=since):
                task_id = event.actor.attributes.get(TASK_LABEL, "")
                if task_id and (event.action in STATE_CHANGE_EVENTS or event.action.startswith("health_status")):
                    observed = self._try_inspect(task_id, event.actor.id)
                    yield task_id, await self._with_exit_message(observed) if observed is not None else None
                    for change in self._observe_sharing_tasks():
                        yield change
            since = time.time_ns()
            for task_id, id in list(self._container_ids.items()):
                yield task_id, self._try_inspect(task_id, id)
            await asyncio.sleep(0)

    def _observe_sharing_tasks(self) -> Iterator[tuple[str, ObservedContainer]]:
        """Yield the tasks that another task's start, health or exit may affect. Their own events report their exits."""
        for task_id in sorted(self._sharing_tasks):
            id = self._container_ids.get(task_id)
            observed = self._try_inspect(task_id, id) if id else None
            if observed is None or observed.phase is ContainerPhase.EXITED:
                continue
            if observed.phase is ContainerPhase.CREATED or observed.has_lost_namespace:
                yield task_id, observed

    def wrap_manual_stop(
        self, drainer: TaskDrainer, container: Container, timeout: int | None
    ) -> AbstractAsyncContextManager[None]:
        """Return a context manager to wrap a user's stop or restart. It does nothing unless the container is a running task."""
        task_id = container.labels.get(TASK_LABEL, "")
        if self._container_ids.get(task_id) != container.id or not container.running:
            return nullcontext()

        async def report_state() -> None:
            with suppress(NotFound):
                await drainer.report_and_drain(task_id, self._inspect(container.id))
            if container not in self._manual_stops:
                for sharer_id, observed in [*self._observe_sharing_tasks()]:
                    await drainer.report_and_drain(sharer_id, observed)

        async def wait_until_unused() -> None:
            await drainer.wait_for_requests(task_id, timeout)
            await self._stop_sharers(container)

        return self._manual_stops.wrap_stop(container, report_state, wait_until_unused)

    async def drain_for_shutdown(self, drainer: TaskDrainer, container: Container) -> None:
        """Take a running task out of load balancing, wait for its requests and run its pre_stop hooks."""
        self._is_host_stopping = True
        task_id = container.labels.get(TASK_LABEL, "")
        if self._container_ids.get(task_id) != container.id or not container.running:
            return
        with suppress(ShoalError):  # nothing can postpone the shutdown
            await drainer.report_and_drain(task_id, self._inspect(container.id))
            await drainer.wait_for_requests(task_id, None)
            if not self.settings.dev and self._has_running_sharers(container):
                self._deferred_hooks.add(container.id)  # they may take down what the sharers rely on
            else:
                await self.hooks.run_pre_stop(container)

    def _has_running_sharers(self, owner: Container) -> bool:
        return bool(self._sharing_tasks) and any(each.running for each in list_sharers(self.containers.list(), owner))

    async def stop_for_shutdown(self, containers: Sequence[Container]) -> None:
        """Stop the containers because the host shuts down, each after the tasks that share its namespaces."""
        batches = [[*containers]] if self.settings.dev else order_sharers_first(self.containers.list(), containers)
        stopped: set[str] = set()
        for batch in batches:
            remaining = [each for each in batch if each.id not in stopped]
            stopped.update(each.id for each in remaining)
            hooks = [self.hooks.run_pre_stop(each) for each in remaining if each.id in self._deferred_hooks]
            self._deferred_hooks -= stopped
            with suppress(TimeoutError):
                async with asyncio.timeout(OWNER_HOOK_TIMEOUT):
                    await asyncio.gather(*hooks, return_exceptions=True)
            await self.containers.stop_for_shutdown(remaining)

    def log(self, container_id: str) -> LogReader:
        return self.containers.logs(container_id)

    def read_archived_logs(self, request: LogRequest) -> LogBatches:
        return read_archived_logs(
            self.containers.log_archive, self.containers.open_archived_log, request, self.previews.requested_ids
        )

    def _container_id(self, task_id: str) -> str:
        if task_id not in self._container_ids:
            raise NotFound(f"task {task_id} has no container", ("task", task_id))
        return self._container_ids[task_id]

    def _find_running(self, task_id: str) -> Container | None:
        try:
            container = self.containers.get(self._container_id(task_id))
        except NotFound:
            return None
        return container if container.running else None

    def _try_inspect(self, task_id: str, id: str) -> ObservedContainer | None:
        try:
            return self._inspect(id)
        except NotFound:
            if self._container_ids.get(task_id) == id:
                del self._container_ids[task_id]
            return None

    async def _with_exit_message(self, observed: ObservedContainer) -> ObservedContainer:
        if observed.phase is not ContainerPhase.EXITED and observed.health != "unhealthy":
            return observed
        try:
            container = self.containers.get(observed.container_id)
            return msgspec.structs.replace(
                observed, exit_message=await read_exit_message(container.state, self.log(container.id))
            )
        except NotFound:
            return observed

    def _inspect(self, id: str) -> ObservedContainer:
        container = self.containers.get(id)
        state, health = container.state, container.state.health.status if container.state.health is not None else ""
        # Stopping makes health checks fail.
        stopping = container.is_alive and (self._is_host_stopping or container in self._manual_stops)
        is_post_start_pending = self.hooks.is_post_start_pending(container)
        if stopping or (health != "unhealthy" and is_post_start_pending):
            health = "starting"
        return ObservedContainer(
            container_id=id,
            phase=ContainerPhase.CREATED
            if state.status == "created"
            else ContainerPhase.RUNNING
            if container.is_alive
            else ContainerPhase.EXITED,
            pid=state.pid,
            exit_code=state.exit_code,
            health=health,
            is_post_start_pending=is_post_start_pending,
            is_stopping=stopping,
            oom_killed=has_exited_for_memory(state),
            memory_kills=state.memory_kills,
            failed_forks=state.failed_forks,
            ports=self._host_ports(id),
            web_port=default_web_port(container.config.exposed_ports, container.labels),
            stateless=not any(map(_can_hold_data, container.record.mounts)),
            hostname=container.config.hostname if has_persistent_data(container.record.mounts) else "",
            awaited_service=self._namespaces.find_awaited_service(container),
            has_lost_namespace=self._namespaces.has_lost_namespace(container),
            manually_stopped=state.manually_stopped and not state.stopped_by_daemon,
            is_held=state.is_held,
            stopped_by_daemon=state.stopped_by_daemon,
            was_killed=state.was_killed,
            stopped_by_shutdown=state.stopped_by_shutdown,
            monitor_lost=state.monitor_lost,
            exit_unknown=state.exit_unknown,
            dns_name=container.config.hostname,
            volume_paths=tuple(point.destination for point in container.record.mounts if point.type == "volume"),
            restore_error=self._restore_errors.get(container.labels.get(TASK_LABEL, ""), ""),
            log_server_error=container.log_server_error,
            failure=self.hooks.get_failure(container),
            fencing_reason=self.lease.fencing_reason(container),
        )

    def _host_ports(self, id: str) -> tuple[PortConfig, ...]:
        sandbox = self.networks.find_sandbox(id)
        if sandbox is None:
            return ()
        return tuple(
            PortConfig(
                protocol=name.partition("/")[2],
                target_port=int(name.partition("/")[0]),
                published_port=number,
                publish_mode="host",
                host_ip=address,
            )
            for name, bindings in sandbox.ports.items()
            for address, number in dict.fromkeys(map(_listen_address, bindings or ()))
        )


def _can_hold_data(point: MountPoint) -> bool:
    return point.rw and point.type in ("volume", "bind") and point.labels.get(PATH_KIND_LABEL) != CONFIG_FILE


def _listen_address(binding: PortBinding) -> tuple[str, int]:
    """Return the host address, which is "" for all addresses, and the port."""
    return "" if binding.host_ip in ("0.0.0.0", "::") else binding.host_ip, int(binding.host_port)


def _with_networks(task: Task, assignments: Assignments) -> Task:
    attachments = tuple(
        msgspec.structs.replace(a, network=assignments.networks.get(a.network_id, a.network))
        for a in task.networks_attachments
    )
    return msgspec.structs.replace(task, networks_attachments=attachments)


def _list_pids(container: Container) -> Iterable[int]:
    cgroup_path = OciBundleLayout(container.id, container.bundle).cgroup_path()
    return Cgroup(cgroup_path).pids() if cgroup_path else ()
