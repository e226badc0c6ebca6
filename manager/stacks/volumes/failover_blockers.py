"""Lists the services that cannot fail over although their stack has replicated volumes, for `plan` and `status`.

This is advice about the compose file, not a finding: nothing has failed, so it affects no exit code and sends no notification.
manager/scheduling/scheduler/failover_ties.py keeps the volumes of these services on a failed node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import filterfalse, islice
from typing import NamedTuple

from common.compose.runtime_policy import DEVELOPMENT_POLICY, runtime_policy
from common.compose.service_names import compose_service_key
from common.model import ContainerSpec, Node, Service, Task, TaskSpec
from common.model.stack import Project
from common.one_off import ONE_OFF_LABEL
from common.specs.bind_mounts import normalize_host_path, writable_host_paths
from common.specs.volume_labels import find_failover_labels
from common.specs.volume_names import SLOT_TEMPLATE
from common.specs.volume_placement import is_global
from manager.scheduling.scheduler.eligibility import MOVABLE, TRANSIENT, Eligibility, TaskGroup
from manager.scheduling.scheduler.failover_ties import declares_failover, find_lone_external_volumes
from manager.scheduling.scheduler.filters import ConstraintFilter
from manager.scheduling.scheduler.obstacles import Obstacle
from manager.scheduling.scheduler.usage import NodeLoad
from manager.stacks.volumes.failover_fix import FailoverFix
from manager.state.tasks.slots import new_task
from manager.state.tasks.specs import task_spec
from manager.state.volumes.idle_readers import find_failover_users
from manager.state.volumes.slot_pins import awaited_local_ports, has_pinned_ports, is_pinnable, written_local_paths
from manager.state.volumes.volumes import is_path_included, pinned_volume_sources
from manager.store.base import StoreView

# These obstacles have advice of their own: here, in that for another member, or in a finding (manager/findings/data_locations.py).
_ADVISED_SEPARATELY = MOVABLE | {Obstacle.PIN, Obstacle.EXTERNAL_VOLUME, Obstacle.READ_ONLY_PATH, Obstacle.MEMBER}


class BlockedService(NamedTuple):
    """Explains why a service cannot fail over. `lines` is YAML to merge into the compose file, if an addition can fix it."""

    name: str
    key: str
    reason: str
    remedy: str
    lines: list[str]

    def to_note(self) -> str:
        return "\n  ".join([f"service {self.key} cannot fail over: {self.reason}. {self.remedy}", *self.lines])


class _Blocker(NamedTuple):
    reason: str
    remedy: str = ""


def find_blocked_services(
    view: StoreView, stack: str, project: Project, image_volumes: Mapping[str, Sequence[str]] = {}
) -> list[BlockedService]:
    """Return the stack's services that would wait for a failed node, or [] if the stack replicates no volume.

    `image_volumes` has the VOLUME paths of the images to be deployed, by compose key. Those of other services come from their tasks.
    """
    services = sorted(filter(_is_expected_to_fail_over, view.find(Service, "stack", stack)), key=lambda s: s.spec.name)
    replication = next(filter(None, (find_failover_labels(service.spec) for service in services)), None)
    if replication is None:
        return []

    finder = _BlockerFinder(view)
    blocked = []
    for service in services:
        key = compose_service_key(service.spec.name, service.spec.labels)
        fix = FailoverFix(stack, project, key, service.spec, replication)
        if blockers := [*finder.find(service, fix, image_volumes.get(key))]:
            blocked.append(_summarize(service, blockers, fix.format_lines()))
    return [*blocked, *_find_blocked_neighbors(view, services, blocked)]


def _is_expected_to_fail_over(service: Service) -> bool:
    spec = service.spec
    if service.pending_delete or ONE_OFF_LABEL in spec.labels or is_global(spec.mode):
        return False
    return runtime_policy(spec.labels) is not DEVELOPMENT_POLICY


def _summarize(service: Service, blockers: Sequence[_Blocker], lines: list[str]) -> BlockedService:
    key = compose_service_key(service.spec.name, service.spec.labels)
    reasons = dict.fromkeys(blocker.reason for blocker in blockers)
    remedies = [*dict.fromkeys(blocker.remedy for blocker in blockers if blocker.remedy)]
    if lines:
        remedies.append("Merge into the compose file:")
    return BlockedService(service.spec.name, key, "; ".join(reasons), ". ".join(remedies), lines)


def _find_blocked_neighbors(
    view: StoreView, services: Sequence[Service], blocked: Sequence[BlockedService]
) -> Iterator[BlockedService]:
    """Yield the services that shared volumes keep on the node of a blocked service. An idle reader keeps none there."""
    volumes = {service.spec.name: pinned_volume_sources(view, service) for service in services}
    users: dict[str, list[Service]] = {}
    for service in services:
        for volume in volumes[service.spec.name]:
            users.setdefault(volume, []).append(service)

    listed = {each.name for each in blocked}
    pending = [*blocked]
    while pending:
        cause = pending.pop()
        for volume in volumes[cause.name]:
            if volume not in users or _is_left_behind(view, cause.name, volume):
                continue
            blocker = _Blocker(f"it shares volume {volume} with service {cause.key}", "Fix that service")
            for service in users.pop(volume):
                if service.spec.name not in listed:
                    neighbor = _summarize(service, [blocker], [])
                    listed.add(neighbor.name)
                    pending.append(neighbor)
                    yield neighbor


def _is_left_behind(view: StoreView, service_name: str, source: str) -> bool:
    """Return whether the volume of a mount source fails over without the service."""
    users = find_failover_users(view, SLOT_TEMPLATE.sub("1", source))
    return all(service.spec.name != service_name for service, _ in users)


class _BlockerFinder:
    def __init__(self, view: StoreView) -> None:
        self._view = view
        self._declares_failover = cache(partial(declares_failover, view))  # many services can share a volume

    def find(self, service: Service, fix: FailoverFix, image_paths: Sequence[str] | None) -> Iterator[_Blocker]:
        """Yield what ties the service to one node, and add the compose settings that release it to `fix`."""
        yield from self._check_named_volumes(service, fix)
        if is_pinnable(service.spec):
            yield from self._check_anonymous_volumes(service, fix, image_paths)
            yield from self._check_host_paths(service, fix)
        yield from self._check_placement(service)

    def _check_named_volumes(self, service: Service, fix: FailoverFix) -> Iterator[_Blocker]:
        for source in pinned_volume_sources(self._view, service):
            name = SLOT_TEMPLATE.sub("1", source)
            if "{{" not in name and not self._declares_failover(name):
                fix.replicate_volume(source)
                yield _Blocker(f"{fix.describe_volume(source)} has no replicas")

        for name, _ in find_lone_external_volumes(self._view, service.spec.task_template):
            yield _Blocker(
                f"only one node has external volume {name}",
                "Replace `external: true` with `x-shoal: {copies: 1}` and its `name`, or create a network share's "
                "volume on the other nodes",
            )

    def _check_anonymous_volumes(
        self, service: Service, fix: FailoverFix, image_paths: Sequence[str] | None
    ) -> Iterator[_Blocker]:
        if service.spec.schedule:
            return  # each run gets new ones
        if image_paths is None:
            image_paths = self._find_reported_image_volumes(service)

        template = service.spec.task_template
        paths = {*map(_normalize_target, image_paths)} - _mount_targets(template)
        paths = {path for path in paths if not is_path_included(self._view, _container(template), path)}
        paths |= {_normalize_target(mount.target) for mount in _container(template).mounts if mount.anonymous}
        for path in sorted(paths):
            fix.replace_anonymous_volume(path)
            yield _Blocker(
                f"any file in its anonymous volume {path} pins it to one node",
                "A named volume starts empty, so first save any data with `shoal cp`",
            )

    def _find_reported_image_volumes(self, service: Service) -> list[str]:
        """Return where the newest task of the service's image has volumes that its spec does not declare. They may be empty."""
        image = _image_name(service.spec.task_template)
        for task in self._view.latest(Task, "service", service.id):
            template = task_spec(self._view, task)
            if template and task.status.volume_paths is not None and _image_name(template) == image:
                return [*{*task.status.volume_paths} - _mount_targets(template)]
        return []

    def _check_host_paths(self, service: Service, fix: FailoverFix) -> Iterator[_Blocker]:
        template = service.spec.task_template
        local_paths = written_local_paths(self._view, template)
        for target, path in writable_host_paths(template).items():
            if path in local_paths:
                fix.replace_host_path(path, target)
                yield _Blocker(
                    f"it can write to host path {path}",
                    "Add `:ro` if it only reads. Otherwise, replace the path in all services, and copy its data into "
                    "the new, empty volume with `shoal cp`",
                )

    def _check_placement(self, service: Service) -> Iterator[_Blocker]:
        spec = service.spec
        placement = spec.task_template.placement
        if placement and placement.pinned:
            yield _Blocker(placement.pinned.reason, "Use a named volume, or deploy from another machine")
        else:
            yield from self._check_other_nodes(service)

        if has_pinned_ports(spec) and not pinned_volume_sources(self._view, service):  # a port follows a volume
            for port in awaited_local_ports(spec):
                mapping = f"{port.published_port}:{port.target_port}/{port.protocol}"
                yield _Blocker(
                    f"port {port.published_port} is local to its node",
                    f"Remove the port, or open it to all clients on every node with `{mapping}`",
                )

    def _check_other_nodes(self, service: Service) -> Iterator[_Blocker]:
        """Yield a blocker if exactly one of several nodes can run the service."""
        template = service.spec.task_template
        group = TaskGroup(self._view, new_task(service, "new", slot=1), template)
        eligibility = Eligibility(group, TRANSIENT | _ADVISED_SEPARATELY)
        accepted = filter(eligibility.accepts, map(NodeLoad, self._view.all(Node)))
        if self._view.count(Node) == 1 or len([*islice(accepted, 2)]) != 1:
            return

        rejected = [*filterfalse(eligibility.accepts, map(NodeLoad, self._view.all(Node)))]
        constraints = ConstraintFilter(template.placement.constraints if template.placement else ())
        allowed = next(filter(constraints.accepts_node, rejected), None)
        if allowed is None:
            yield _Blocker("only one node meets its constraints", "Widen or remove `deploy.placement.constraints`")
        elif not written_local_paths(self._view, template):  # such a path is a host item, and has its own advice
            yield _Blocker(
                f"only one node can run it ({eligibility.judge(allowed).reason})", "Give another node what it needs"
            )


def _container(template: TaskSpec) -> ContainerSpec:
    return template.container_spec or ContainerSpec()


def _image_name(template: TaskSpec) -> str:
    return _container(template).image.partition("@")[0]


def _mount_targets(template: TaskSpec) -> set[str]:
    return {_normalize_target(mount.target) for mount in _container(template).mounts}


def _normalize_target(path: str) -> str:
    return normalize_host_path(f"/{path}")
