"""Checks every commit for the isolation, bounds and removal of previews.

The checks use none of the product's rules: an object belongs to the preview in its name, and the limits are those that the steps set.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count

from common.model import (
    Config,
    Network,
    Preview,
    PreviewGroup,
    RegistryManifest,
    RegistryTag,
    Secret,
    Service,
    SlotPin,
    Stack,
    StackVariables,
    Task,
    TaskSpec,
    VolumePlacement,
)
from manager.state.tasks.specs import task_spec
from manager.store.base import KINDS, CommitEvent, ObjectChange, StoredObject
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.preview_names import check_names
from tests.simulation.sequences.preview_project import DOMAIN, GROUP, LISTABLE, NUMBERS, Group, preview_in, preview_name
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.target import Violation
from tests.simulation.sequences.virtual import VirtualCluster

REMOVAL_TIME = 120  # seconds
_DURABLE_KINDS = (Service, Stack, StackVariables, Network, Secret, Config, VolumePlacement, SlotPin, RegistryTag)


@dataclass
class Creation:
    """Describes one preview from its registration to its removal."""

    id: str
    groups: list[Group]  # a service keeps the limits of its last update
    deployed_at: float  # its expiry counts from no earlier than this
    used_at: float  # and from no later than this
    is_removal_requested: bool = False
    values: set[str] = field(default_factory=set)  # that its variable has had
    rows: dict[str, set[str]] = field(default_factory=dict)  # by volume


def name_of(object: StoredObject) -> str:
    if isinstance(object, RegistryTag | RegistryManifest):
        return object.repository
    if isinstance(object, SlotPin):
        return object.stack
    return getattr(getattr(object, "spec", None), "name", "")


def _is_leaving(object: StoredObject) -> bool:
    return getattr(object, "pending_delete", False) or getattr(object, "pending_removal", False)


def _count_tasks(service: Service | None) -> int:
    if service is None or service.pending_delete or service.spec.schedule:
        return 0
    replicated = service.spec.mode.replicated
    return replicated.replicas if replicated else 1


class PreviewChecks:
    def __init__(self, target: VirtualCluster) -> None:
        self._target = target
        self._world = target.world
        self._row_numbers = count()
        self._service_names: dict[str, str] = {}  # by ID, because tasks outlast their service
        self._violation: Violation | None = None
        self.group = Group()
        self.previews: dict[str, Creation] = {}  # without those that are being removed
        self.acting_preview = ""  # the one that the current command is for

    def observe(self, event: CommitEvent) -> None:
        """Keep the first violation for later, because the API would turn an exception into a response."""
        try:
            for change in sorted(event.changes, key=lambda each: not isinstance(each.object, Preview)):
                self._check_change(change)
        except Violation as violation:
            self._violation = self._violation or violation

    def raise_violation(self) -> None:
        if self._violation:
            raise self._violation

    def _describe(self, object: StoredObject) -> str:
        if isinstance(object, Task):
            return f"Task {self._service_names.get(object.service_id, object.id)}"
        return f"{type(object).__name__} {name_of(object)}"

    def _check_change(self, change: ObjectChange) -> None:
        if isinstance(change.object, Service):
            self._service_names[change.object.id] = change.object.spec.name
        subject = self._describe(change.object)
        stack = preview_in(subject)
        is_request = self._target.daemon.is_responding
        if is_request and self.acting_preview:
            keeps_group = isinstance(change.after, PreviewGroup) and change.before.spec == change.after.spec
            is_own = stack == self.acting_preview
            require(is_own or keeps_group, "preview-changes-only-its-own", subject)
        if not stack:
            return

        match change.after:
            case Preview() as record:
                self._follow_record(record)
            case Service() as service if is_request:
                self._check_service(stack, change.before, service)
            case Task() as task if task.node_id and not (change.before and change.before.node_id):
                self._check_assignment(stack, task)
            case VolumePlacement(spec=spec):
                require(not spec.copies and not spec.backup, "preview-features-stay-inactive", spec)

    def _follow_record(self, record: Preview) -> None:
        stack = record.spec.name
        now = self._target.now()
        if record.pending_delete and stack in self.previews:
            preview = self.previews.pop(stack)
            has_expired = now + 1 >= preview.deployed_at + self.group.expire
            require(preview.is_removal_requested or has_expired, "preview-is-not-removed-early", stack)
        elif not record.pending_delete and stack not in self.previews:
            self.previews[stack] = Creation(record.id, [self.group], deployed_at=now, used_at=now)
            require(len(self.previews) <= self.group.max, "preview-count-is-bounded", [*self.previews])

    def _check_service(self, stack: str, before: Service | None, service: Service) -> None:
        spec = service.spec
        host = f"{stack.rpartition('-')[2]}.{DOMAIN}"
        foreign = [route.host for route in spec.web if route.host != host]
        foreign += spec.endpoint_spec.ports if spec.endpoint_spec else []
        require(not foreign, "preview-uses-only-its-own", f"{spec.name}: {foreign}")

        if before is None or before.spec.task_template != spec.task_template:
            self._check_template(stack, spec.task_template, self._list_allowed_groups(stack, before, service))
        if _count_tasks(service) > _count_tasks(before):
            services = (each for each in self._world.view.all(Service) if preview_in(each.spec.name) == stack)
            total = sum(_count_tasks(each) for each in services if not self._is_finished_command(each))
            require(total <= self.group.tasks, "preview-tasks-are-bounded", f"{stack} has {total}")

    def _list_allowed_groups(self, stack: str, before: Service | None, service: Service) -> list[Group]:
        """Rolling back an unfinished update keeps the version that is still serving, with the limits that it was deployed with."""
        if before and before.fallback and before.fallback.spec_version == service.spec_version.index:
            return [self.group._replace(memory=each.memory, cpus=each.cpus) for each in self.previews[stack].groups]
        return [self.group]

    def _is_finished_command(self, service: Service) -> bool:
        tasks = self._world.view.find(Task, "service", service.id)
        has_exited = bool(tasks) and all(task.status.state.terminal for task in tasks)
        return has_exited and "-run-" in service.spec.name

    def _check_assignment(self, stack: str, task: Task) -> None:
        subject = self._describe(task)
        require(not subject.endswith("_report"), "preview-features-stay-inactive", subject)
        if preview := self.previews.get(stack):
            groups = [group for group in preview.groups if group.avoids != task.node_id]
            require(groups, "preview-stays-on-its-nodes", f"{subject} is on {task.node_id}")
            self._check_template(stack, task_spec(self._world.view, task), groups)

    def _check_template(self, stack: str, template: TaskSpec, groups: list[Group]) -> None:
        foreign = {name for name in self._list_used_names(template) if preview_in(name) != stack}
        if any(group.lists == "yes" for group in groups):
            foreign.discard(LISTABLE)
        require(not foreign, "preview-uses-only-its-own", f"{stack}: {foreign}")

        values = {entry.removeprefix("STORED=") for entry in template.container_spec.env if entry.startswith("STORED=")}
        own = self.previews[stack].values if stack in self.previews else set()
        require(values <= {GROUP, *own}, "preview-gets-only-its-variables", f"{stack}: {values}")

        limits = template.resources and template.resources.limits
        memory = max(group.memory for group in groups) << 20
        nano_cpus = max(group.cpus for group in groups) * 10**9
        is_limited = limits and 0 < limits.memory_bytes <= memory and 0 < limits.nano_cpus <= nano_cpus
        require(is_limited, "preview-resources-are-bounded", f"{stack}: {limits}")

    def _list_used_names(self, template: TaskSpec) -> Iterator[str]:
        view = self._world.view
        container = template.container_spec
        objects = [view.get(Network, each.target) for each in template.networks]
        objects += [view.get(Secret, each.secret_id) for each in container.secrets]
        objects += [view.get(Config, each.config_id) for each in container.configs]
        yield from map(name_of, objects)
        yield from (mount.source for mount in container.mounts if mount.source)
        if not container.image.startswith(f"{REPOSITORY}:"):  # which no stack builds
            yield container.image

    def list_durable_objects(self) -> dict[str, str]:
        """Return the names of the objects that only a command or an unfinished update removes, by kind and ID."""
        objects = (each for kind in _DURABLE_KINDS for each in self._world.view.all(kind) if not _is_leaving(each))
        return {f"{type(each).__name__} {each.id}": name_of(each) for each in objects}

    def check_after_any_step(self) -> None:
        self.raise_violation()
        for stack in map(preview_name, NUMBERS):
            if preview := self.previews.get(stack):
                require(self._target.now() <= preview.used_at + self.group.expire + 1, "preview-expires", stack)
            else:
                self._check_removed(stack)
        self.check_data()
        check_names(self._world.view)
        self.raise_violation()

    def check_data(self) -> None:
        for stack, preview in self.previews.items():
            self._check_rows(stack, preview)

    def _check_rows(self, stack: str, preview: Creation) -> None:
        row = f"{preview.id}.{next(self._row_numbers)}"
        if found := self._target.insert_row(stack, row):
            volume, rows = found
            expected = preview.rows.setdefault(volume, set())
            expected.add(row)
            require(all(each.startswith(preview.id) for each in rows), "preview-starts-empty", f"{volume}: {rows}")
            require(expected <= rows, "preview-keeps-its-data", f"{volume} lacks {expected - rows}")

    def _check_removed(self, stack: str) -> None:
        deadline = self._target.now() + REMOVAL_TIME
        while (leftovers := self._list_leftovers(stack)) and self._target.now() < deadline:
            self._target.wait(10)
        require(not leftovers, "preview-leaves-nothing", leftovers)

    def _list_leftovers(self, stack: str) -> list[str]:
        world = self._world
        objects = (each for kind in KINDS for each in world.view.all(kind))
        leftovers = [each for each in map(self._describe, objects) if preview_in(each) == stack]
        for name, volume in world.volumes.items():
            if preview_in(name) == stack:
                leftovers += [f"{name} on {node}" for node in volume.data if node in self._target.nodes]
        return leftovers
