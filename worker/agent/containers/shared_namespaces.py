"""Lets a task join the network, IPC or PID namespace of another service's container.

A task is often prepared before that container exists, so its container records the service in an annotation, and is bound to an owner
when it starts. A namespace belongs to one run of its owner. Once another run has taken over, the agent has the task replaced.

On a server, a sharer must never run without its owner, which may be a VPN. It starts after the owner, stops before the owner
does, and is replaced as soon as the owner has exited. It also waits for the health of an owner that can set up a tunnel, or that it
depends on. Any other owner's health check may need the sharer, as with a database proxy.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from common.compose.service_names import CONTAINER_NUMBER_LABEL
from common.errors import Conflict, NotFound
from common.model.container import HostConfig
from common.one_off import ONE_OFF_LABEL
from common.specs.single_node import CONTAINER_PREFIX, NAMESPACE_FIELDS, referenced_service
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL, Container
from worker.engine.containers import ContainerManager
from worker.engine.spec.namespaces import joined_container_ref
from worker.runtime.capabilities import resolve_capabilities

OWNER_ANNOTATION_PREFIX = "shoal.owner."  # followed by a field of HostConfig; the value is a service's name
_HEALTHY_OWNERS_ANNOTATION = "shoal.healthy-owners"  # see Task.healthy_owners
_KILLED_EXIT_CODE = 128 + signal.SIGKILL


def defer_shared_namespaces(host: HostConfig, healthy_owners: Sequence[str]) -> HostConfig:
    """Replace the modes that name a service with annotations, and with modes that the engine accepts without an owner."""
    for field in NAMESPACE_FIELDS.values():
        if service := referenced_service(getattr(host, field)):
            placeholder = CONTAINER_PREFIX + service if field == "network_mode" else ""
            annotations = {**host.annotations, OWNER_ANNOTATION_PREFIX + field: service}
            host = replace(host, annotations=annotations, **{field: placeholder})
    if healthy_owners:
        host = replace(host, annotations={**host.annotations, _HEALTHY_OWNERS_ANNOTATION: ",".join(healthy_owners)})
    return host


def find_owner_services(container: Container) -> dict[str, str]:
    """Return the services whose namespaces the container shares, by field of its HostConfig."""
    annotations = container.host_config.annotations
    services = {field: annotations.get(OWNER_ANNOTATION_PREFIX + field, "") for field in NAMESPACE_FIELDS.values()}
    return {field: service for field, service in services.items() if service}


def select_first_replica(containers: Iterable[Container], service: str) -> Container | None:
    """Return the service's container in the lowest slot. Within a slot, prefer one that is running, and then the newest."""

    def rank(container: Container) -> tuple[int, bool, float]:
        number = container.labels.get(CONTAINER_NUMBER_LABEL, "")
        slot = int(number) if number.isdecimal() else 0
        return slot, not container.running, -container.record.created.timestamp()

    tasks = (container for container in containers if TASK_LABEL in container.labels)
    return min((each for each in tasks if each.labels.get(SERVICE_NAME_LABEL) == service), key=rank, default=None)


def list_sharers(containers: Iterable[Container], owner: Container) -> list[Container]:
    """Return the task containers that are bound to one of the owner's namespaces, whether or not they run."""
    mode = CONTAINER_PREFIX + owner.id

    def is_bound(container: Container) -> bool:
        return any(getattr(container.host_config, field) == mode for field in find_owner_services(container))

    return [container for container in containers if is_bound(container)]


def order_sharers_first(containers: Sequence[Container], stopping: Sequence[Container]) -> list[list[Container]]:
    """Return batches in which to stop `stopping`. Each batch has the running sharers of the next, which may repeat some of them."""
    running = [container for container in containers if container.running and find_owner_services(container)]
    batches = [[*stopping]]
    while sharers := {each.id: each for owner in batches[0] for each in list_sharers(running, owner)}:
        batches.insert(0, [*sharers.values()])
    return batches


class SharedNamespaces:
    """`is_ready` returns whether a running owner has finished its hooks and is not stopping. It is None on a development node."""

    def __init__(self, containers: ContainerManager, is_ready: Callable[[Container], bool] | None = None) -> None:
        self._containers = containers
        self._is_ready = is_ready

    def bind(self, container: Container) -> None:
        """Point a container that is about to start at the current owners. Raises Conflict if one is not running."""
        modes = {}
        for field, service in find_owner_services(container).items():
            owner = self._find_running_owner(service)
            if owner is None:
                raise Conflict(f"cannot join the namespace of service {service}, which is not running: start it first")
            modes[field] = CONTAINER_PREFIX + owner.id
        if modes:
            container.set_record(host=replace(container.host_config, **modes))

    def find_awaited_service(self, container: Container) -> str:
        """Return a service that has to run, or to be ready, before the container can start. Return "" if there is none."""
        services = find_owner_services(container).values() if container.state.status == "created" else ()
        return next((service for service in services if not self._can_join(container, service)), "")

    def _can_join(self, container: Container, service: str) -> bool:
        owner = self._find_running_owner(service)
        if owner is None or self._is_ready is None:
            return owner is not None
        is_healthy = owner.state.health is None or owner.state.health.status == "healthy"
        if not is_healthy and _needs_healthy_owner(container, service, owner):
            return False
        return self._is_ready(owner) and not self.has_lost_namespace(owner)

    def has_lost_namespace(self, container: Container) -> bool:
        """Return whether a namespace of the container has been replaced, or has killed the container by ending."""
        if container.state.started_at is None or container.is_alive != container.running:
            return False  # it joins the namespaces when it starts
        for field, service in find_owner_services(container).items():
            owner = self._find_joined_run(container, field)
            if self._is_ready and (owner is None or _was_stopped_for_owner(container)):
                return True
            if owner is None and self._find_running_owner(service):
                return True
            if field == "pid_mode" and _was_killed(container) and (owner is None or _is_exiting(owner)):
                return True
        return False

    def _find_running_owner(self, service: str) -> Container | None:
        return select_first_replica((each for each in self._containers.list() if each.running), service)

    def _find_joined_run(self, container: Container, field: str) -> Container | None:
        """Return the owner of the container's namespace, unless it has exited or restarted since the container joined."""
        with suppress(NotFound):
            owner = self._containers.get(joined_container_ref(getattr(container.host_config, field)))
            created_at = owner.state.started_at
            joined_at = container.state.started_at
            if owner.running and created_at and joined_at and created_at <= joined_at:
                return owner
        return None


def _needs_healthy_owner(container: Container, service: str, owner: Container) -> bool:
    if service in container.host_config.annotations.get(_HEALTHY_OWNERS_ANNOTATION, "").split(","):
        return True
    host = owner.host_config
    return host.privileged or "CAP_NET_ADMIN" in resolve_capabilities(host.cap_add, host.cap_drop, privileged=False)


def _was_stopped_for_owner(container: Container) -> bool:
    """The daemon's other reasons to stop a task take precedence in its status, except for the disconnect of a one-off's client."""
    return not container.running and container.state.stopped_by_daemon and ONE_OFF_LABEL not in container.labels


def _was_killed(container: Container) -> bool:
    state = container.state
    return not container.running and state.exit_code == _KILLED_EXIT_CODE and not state.manually_stopped


def _is_exiting(owner: Container) -> bool:
    """The first process of a PID namespace outlives the others, but leaves its mount namespace before it kills them."""
    return not os.path.exists(f"/proc/{owner.state.pid}/ns/mnt")
