"""Answers "is this still needed?" for volumes, images, secrets, configs, networks and certificates.

`find_references` is the only implementation. Cleanup that selects its own targets (`prune`, `down -v`, `registry gc`) keeps a resource
that has any reference. A user who removes a resource by name is stopped only by an active reference, as in Docker. A rollback that
needs the removed resource is then rejected before it stops a task.
"""

from __future__ import annotations

import glob
import re
from collections.abc import Iterable, Iterator
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import NamedTuple

from common.auth import caller
from common.auth.caller import DEPLOY
from common.compose.names import STACK_LABEL
from common.model import Config, Network, Node, PreviewGroup, Secret, Service, ServiceSpec, Stack, Task, TaskSpec
from common.specs.volume_names import SLOT_TEMPLATE
from manager.state.lookup import redact_if_hidden
from manager.state.previews.preview_wildcards import preview_groups_by_wildcard
from manager.state.scoped_view import is_listed_by_group, view_for_caller
from manager.state.tasks.slots import should_task_run, stable_spec_version
from manager.state.volumes.volumes import mounted_volume_names
from manager.store.base import StoreView
from manager.store.resource_keys import (
    TEMPLATED_VOLUME_KEY,
    ResourceKind,
    resource_key,
    revision_volume_names,
    template_resource_keys,
)

STORED_RESOURCE_TYPES: dict[str, type[Network | Secret | Config]] = {
    "network": Network,
    "secret": Secret,
    "config": Config,
}
_PLACEHOLDER = re.compile(r"\{\{[^{}]*\}\}")
_SERVICE_NAME = re.compile(r"\{\{\s*\.Service\.Name\s*\}\}")
_PER_TASK = re.compile(r"\.Task\.(ID|Name)\b")


class ReferenceReason(StrEnum):
    SPEC = "spec"  # the current spec names it, even if the service is stopped or scaled to zero
    RUNNING = "running"  # a standalone container, or a task of an older spec or a removed service, still uses it
    SCALE_UP = "scale-up"  # a task in another slot or on another node would mount the volume
    REPOSITORY = "repository"  # a followed stack reads its repository with the secret
    PREVIEWS = "previews"  # a preview group lets its previews use the secret or config
    ROLLBACK = "rollback"  # the service's previous spec or a revision of the stack names it


class Reference(NamedTuple):
    """Names one holder of a resource. For a standalone container, `holder` is its node."""

    holder: Service | Stack | Task | Node | PreviewGroup
    reason: ReferenceReason
    container_id: str = ""

    @property
    def is_active(self) -> bool:
        return self.reason in (ReferenceReason.SPEC, ReferenceReason.RUNNING)

    @property
    def stack(self) -> str:
        """The stack that the holding service or revision belongs to, or ""."""
        if isinstance(self.holder, Service):
            return self.holder.spec.labels.get(STACK_LABEL, "")
        return self.holder.spec.name if isinstance(self.holder, Stack) else ""


def find_references(view: StoreView, kind: ResourceKind, name: str) -> list[Reference]:
    """Return everything that needs the resource, with one reference per holder and active references first.

    `name` is the ID of a network, secret or config, the name of a volume, the hostname of a certificate, or an image reference with
    a tag or a digest. A stack's revisions are listed only if none of its services is.
    """
    references = [*_service_references(view, resource_key(kind, name))]
    if kind == "network":
        references += _network_attachments(view, name)
    if kind == "volume":
        references += _templated_volume_references(view, name)
    references += (Reference(group, ReferenceReason.SPEC) for group in _referencing_groups(view, kind, name))
    references += _setting_references(view, kind, name)
    listed_stacks = {reference.stack for reference in references}
    stacks = (stack for stack in _referencing_stacks(view, kind, name) if stack.spec.name not in listed_stacks)
    references += (Reference(stack, ReferenceReason.ROLLBACK) for stack in stacks)
    by_holder: dict[tuple[str, str], Reference] = {}
    for reference in sorted(references, key=lambda reference: [*ReferenceReason].index(reference.reason)):
        by_holder.setdefault((reference.holder.id, reference.container_id), reference)
    return [*by_holder.values()]


def is_tag_needed(view: StoreView, key: str) -> bool:
    """Return whether a service or a revision would run whichever image has the tag now. `key` is an `unpinned_tag_key`."""
    return bool(find_tag_references(view, key))


def find_tag_references(view: StoreView, key: str) -> list[Reference]:
    stacks = view.find(Stack, "rollback", key)
    return [*_service_references(view, key), *(Reference(stack, ReferenceReason.ROLLBACK) for stack in stacks)]


def referencing_services(references: Iterable[Reference], *reasons: ReferenceReason) -> list[Service]:
    """Return the services that hold one of the references for one of the reasons."""
    return [holder for holder, reason, _ in references if isinstance(holder, Service) and reason in reasons]


def describe_holder(view: StoreView, reference: Reference) -> str:
    """Describe the holder, as in "service shop_db", without revealing another stack's objects to a deploy user."""
    match reference.holder:
        case Service() as service:
            return redact_if_hidden(view, service, f"service {service.spec.name}")
        case Stack() as stack:
            is_visible = view_for_caller(view, caller.current_caller()).get(Stack, stack.id)
            return f"stack {stack.spec.name}" if is_visible else "another stack"
        case PreviewGroup() as group:
            is_hidden = view_for_caller(view, caller.current_caller()).get(PreviewGroup, group.id) is None
            return "a preview group" if is_hidden else f"preview group {group.spec.name}"
        case Task() as task:
            return redact_if_hidden(view, task, f"task {task.id}")
        case Node() as node:
            is_hidden = caller.current_caller().role == DEPLOY  # a standalone container belongs to no stack
            subject = "a container" if is_hidden else f"container {reference.container_id[:12]}"
            return f"{subject} on node {node.description.hostname}"


def _service_references(view: StoreView, key: str) -> Iterator[Reference]:
    for service in view.find(Service, "uses", key):
        yield Reference(service, ReferenceReason.RUNNING if service.pending_delete else ReferenceReason.SPEC)
    for service in view.find(Service, "past_uses", key):
        versions = {index for index, past in service.past_templates.items() if key in template_resource_keys(past)}
        tasks = view.find(Task, "service", service.id)
        if stable_spec_version(service).index in versions or any(
            task.spec_version.index in versions and not task.status.state.terminal for task in tasks
        ):
            yield Reference(service, ReferenceReason.RUNNING)
    for service in view.find(Service, "rollback", key):
        if not service.pending_delete:
            yield Reference(service, ReferenceReason.ROLLBACK)


def _referencing_groups(view: StoreView, kind: ResourceKind, name: str) -> Iterator[PreviewGroup]:
    """Yield the preview groups whose password or wildcard certificate this is."""
    if kind == "secret":
        yield from (group for group in view.all(PreviewGroup) if group.spec.basic_auth_secret == name)
    elif kind == "certificate" and (holder := preview_groups_by_wildcard(view).get(name)):
        yield holder


def _setting_references(view: StoreView, kind: ResourceKind, id: str) -> Iterator[Reference]:
    """Yield the stacks and preview groups whose settings have the name of a secret or config."""
    file: Secret | Config | None = None
    if kind == "secret":
        file = view.get(Secret, id)
    elif kind == "config":
        file = view.get(Config, id)
    if file is None or file.pending_delete:
        return

    if isinstance(file, Secret):
        for stack in view.find(Stack, "git_secret", file.spec.name):
            yield Reference(stack, ReferenceReason.REPOSITORY)
    for group in view.all(PreviewGroup):
        if is_listed_by_group(file, group):
            yield Reference(group, ReferenceReason.PREVIEWS)


def _network_attachments(view: StoreView, id: str) -> Iterator[Reference]:
    """Yield the users of a network that no spec shows: virtual IPs, tasks that outlive their spec, and standalone containers."""
    services = {service.id: service for service in view.find(Service, "network", id)}
    yield from (Reference(service, ReferenceReason.RUNNING) for service in services.values())
    for task in view.find(Task, "network", id):
        if task.service_id not in services and should_task_run(task) and not task.status.state.terminal:
            yield Reference(view.get(Service, task.service_id) or task, ReferenceReason.RUNNING)
    for node in view.find(Node, "network", id):
        for container in node.attached_containers:
            if container.network_id == id:
                yield Reference(node, ReferenceReason.RUNNING, container.container_id)


def _templated_volume_references(view: StoreView, volume: str) -> Iterator[Reference]:
    for service in view.find(Service, "uses", TEMPLATED_VOLUME_KEY):
        if not service.pending_delete and _can_mount(service.spec, volume):
            is_mounted = volume in mounted_volume_names(view, service)
            yield Reference(service, ReferenceReason.SPEC if is_mounted else ReferenceReason.SCALE_UP)
    for service in view.find(Service, "rollback", TEMPLATED_VOLUME_KEY):
        if not service.pending_delete and service.previous_spec and _can_mount(service.previous_spec, volume):
            yield Reference(service, ReferenceReason.ROLLBACK)


def _referencing_stacks(view: StoreView, kind: ResourceKind, name: str) -> Iterator[Stack]:
    if kind in STORED_RESOURCE_TYPES:  # revisions know these by name, which an object gives up when it is replaced
        object = view.get(STORED_RESOURCE_TYPES[kind], name)  # type: ignore[type-var]
        if object is None or object.pending_delete:
            return
        name = object.spec.name.lower()
    yield from view.find(Stack, "rollback", resource_key(kind, name))
    for stack in view.find(Stack, "rollback", TEMPLATED_VOLUME_KEY) if kind == "volume" else ():
        sources = {
            source for revision in stack.revisions for source in revision_volume_names(stack.spec.name, revision)
        }
        service_pattern = f"{glob.escape(stack.spec.name)}_*"
        if any(_matches_template(source, name, service_pattern, "[0-9]*") for source in sources):
            yield stack


def _can_mount(spec: ServiceSpec, volume: str) -> bool:
    """Return whether a future task of the spec could mount the volume through a templated name."""
    slot_pattern = "*" if spec.mode.global_ or spec.mode.global_job else "[0-9]*"  # a global task's slot is its node ID
    return any(
        _matches_template(source, volume, spec.name, slot_pattern) for source in _volume_sources(spec.task_template)
    )


def _volume_sources(template: TaskSpec) -> Iterator[str]:
    mounts = template.container_spec.mounts if template.container_spec else ()
    return (mount.source for mount in mounts if mount.type == "volume")


def _matches_template(source: str, volume: str, service_pattern: str, slot_pattern: str) -> bool:
    """Return whether `source` is a template that can expand to `volume` again. Names that are unique to one task are never reused."""
    if "{{" not in source or _PER_TASK.search(source):
        return False
    pattern = SLOT_TEMPLATE.sub(slot_pattern, _SERVICE_NAME.sub(service_pattern, glob.escape(source)))
    return fnmatchcase(volume, _PLACEHOLDER.sub("*", pattern))
