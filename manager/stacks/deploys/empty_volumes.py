"""Stops a deploy that would start a service on a new, empty volume in place of a mount with data.

A volume is new if no node has it, so one that a user has created or restored never stops a deploy. The client checks a project path
that replaces another one or a host path, because only it knows the project's layout (common/projectfiles/replaced.py).
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from common.compose.names import StackContext
from common.compose.values import as_str_list
from common.compose.volume_options import REPLACES
from common.model import Node, Service, ServiceSpec, SlotPin, Task, TaskState
from common.model.shared import Mount
from common.model.slot_pin import PATH_NON_EMPTY
from common.project_paths import (
    CONFIG_FILE,
    CONTENT_POLICY_LABEL,
    FILES,
    PATH_KIND_LABEL,
    SEED,
    display_path,
    path_below,
    path_of_volume,
)
from common.projectfiles.deployed import REPLACES_KEY
from common.specs.volume_placement import is_placeable_volume
from manager.stacks.checkouts.project_deploys import list_dropped_services
from manager.stacks.deploys.footprints import (
    DeployedFootprints,
    describe_footprint,
    image_repository,
    list_mounts,
    may_start_empty,
)
from manager.stacks.plans.translate import PreparedDeployment
from manager.stacks.selection.coverage import find_services_by_key
from manager.stacks.services.renames import stack_services_by_id
from manager.stacks.volumes.detached_volumes import Cause, Detachment
from manager.state.lookup import node_name
from manager.state.volumes.slot_pins import current_volumes
from manager.state.volumes.volume_lineage import find_reported_copies
from manager.state.volumes.volumes import find_volume_placement, task_mounts_volume, volumes_for_mount_source
from manager.store.base import StoreView


class Replacement(NamedTuple):
    """Describes data that a service would no longer see at `target`.

    `old` is a volume's name or a host path. For an anonymous volume, `detachment` is set.
    """

    key: str
    target: str
    old: str
    new: Mount
    detachment: Detachment | None = None


def is_new_volume(view: StoreView, prepared: PreparedDeployment, source: str) -> bool:
    """The receiving node lists its own volumes in the request, because reports lag behind."""
    names = volumes_for_mount_source(view, source)
    return not any(name in prepared.deployment.volumes or _is_known(view, prepared.name, name) for name in names)


def _is_known(view: StoreView, stack: str, name: str) -> bool:
    placement = find_volume_placement(view, name)
    if placement and placement.pending_removal:
        return False
    return bool(find_reported_copies(view, name)) or _is_unreported(view, stack, name)


def _is_unreported(view: StoreView, stack: str, name: str) -> bool:
    """Return whether a volume exists although no node reports it, because its node is lost or has just created it."""
    placement = find_volume_placement(view, name)
    if placement and placement.lineage:
        return True
    tasks = (task for id in stack_services_by_id(view, stack) for task in view.find(Task, "service", id))
    return any(task.status.state is TaskState.RUNNING and task_mounts_volume(view, task, name) for task in tasks)


class ReplacementFinder:
    """`prepared` has all services of the project, including those that the command does not select."""

    def __init__(
        self, view: StoreView, planned: StoreView, prepared: PreparedDeployment, deployed: DeployedFootprints
    ) -> None:
        self._view = view
        self._planned = planned
        self._prepared = prepared
        self._deployed = deployed
        self._stack = prepared.name
        self._project = prepared.deployment.project

        staying = find_services_by_key(planned, prepared.name)
        self._predecessors = [each for key, each in deployed.current.items() if key not in staying]
        if deployed.removed and (files := prepared.deployment.files):
            dropped = list_dropped_services(view, prepared.name, files)
            self._predecessors += (each for key, each in deployed.removed.items() if key in dropped)

    def find(
        self, updated: Collection[str], started: Iterable[ServiceSpec], detachments: Iterable[Detachment] = ()
    ) -> list[Replacement]:
        """Return the replacements that `replaces` does not accept.

        They are those of the `updated` services, and those whose new volume a `started` spec creates, after which nothing would stop.
        """
        created = {mount.source for spec in started for mount in list_mounts(spec) if not mount.anonymous}
        found = [*self._find_replaced_mounts(updated, created), *self._find_replaced_anonymous_volumes(detachments)]
        return [each for each in found if not self._is_accepted(each)]

    def _find_replaced_mounts(self, updated: Collection[str], created: Collection[str]) -> Iterator[Replacement]:
        for key, spec in self._prepared.services.items():
            footprint = self._deployed.find(key)
            former = footprint.data_mounts.items() if footprint else self._list_abandoned_mounts(spec)
            mounts = _index_mounts(spec)
            for target, old in former:
                for new in _find_mounts_in_place(mounts, target):
                    if key not in updated and new.source not in created:
                        continue
                    if new.source == old or self._is_checked_by_client(old, new):
                        continue
                    if self._starts_empty(spec, new) and self._has_data(old):
                        yield Replacement(key, target, old, new)

    def _list_abandoned_mounts(self, spec: ServiceSpec) -> list[tuple[str, str]]:
        """Return the targets and sources of the data mounts that no new service of this image takes over from a predecessor.

        That is a service of the same image which this deploy removes, or would remove without an earlier `down`.
        """
        image = image_repository(spec)
        mounts = [pair for each in self._predecessors if each.image == image for pair in each.data_mounts.items()]
        if not mounts:
            return []

        added = (
            describe_footprint(each) for key, each in self._prepared.services.items() if not self._deployed.find(key)
        )
        kept = {pair for each in added if each.image == image for pair in each.data_mounts.items()}
        return [pair for pair in mounts if pair not in kept]

    def _find_replaced_anonymous_volumes(self, detachments: Iterable[Detachment]) -> Iterator[Replacement]:
        for each in detachments:
            report = each.volume.report
            spec = self._prepared.services.get(each.key)
            if spec is None or not report.has_data:
                continue

            new = _index_mounts(spec).get(report.path)
            if each.cause is Cause.NEW_START_FIRST:
                yield Replacement(
                    each.key, report.path, each.volume.name, Mount(type="volume", target=report.path), each
                )
            elif each.cause is Cause.REPLACED and new and self._starts_empty(spec, new):
                yield Replacement(each.key, report.path, each.volume.name, new, each)

    def _is_checked_by_client(self, old: str, new: Mount) -> bool:
        return bool(_label(new, PATH_KIND_LABEL)) and (posixpath.isabs(old) or bool(path_of_volume(self._stack, old)))

    def _starts_empty(self, spec: ServiceSpec, mount: Mount) -> bool:
        if mount.anonymous:
            return not self._has_anonymous_volume(spec, posixpath.normpath(mount.target))
        if not is_placeable_volume(mount) or may_start_empty(mount):
            return False
        if _label(mount, PATH_KIND_LABEL) == CONFIG_FILE or _label(mount, CONTENT_POLICY_LABEL) in (SEED, FILES):
            return False
        return is_new_volume(self._view, self._prepared, mount.source)

    def _has_anonymous_volume(self, spec: ServiceSpec, path: str) -> bool:
        """Return whether the service gets an earlier volume back, as in a revert."""
        (service,) = self._planned.find(Service, "name", spec.name)
        reports = (report for node in self._view.all(Node) for report in current_volumes(service, node).values())
        return any(report.path == path for report in reports)

    def _has_data(self, source: str) -> bool:
        if posixpath.isabs(source):
            return self._has_host_data(source)
        return any(map(self._has_volume_data, volumes_for_mount_source(self._view, source)))

    def _has_volume_data(self, name: str) -> bool:
        if is_new_volume(self._view, self._prepared, name):
            return False
        copies = [reported.copy for reported in find_reported_copies(self._view, name)]
        return not copies or not all(copy.empty or copy.matches_image for copy in copies)

    def _has_host_data(self, path: str) -> bool:
        """Nodes report a path only while a service mounts it. Its pin outlasts the service."""
        states = {node.description.host_paths.get(path) for node in self._view.all(Node)} - {None}
        if states:
            return PATH_NON_EMPTY in states
        return any(path in pin.host_paths for pin in self._view.find(SlotPin, "stack", self._stack))

    def _is_accepted(self, replacement: Replacement) -> bool:
        accepted = {posixpath.normpath(name) for name in self._list_replaced(replacement)}
        names = {replacement.old, replacement.new.target, _name_in_file(self._stack, replacement)}
        return not accepted.isdisjoint(map(posixpath.normpath, names))

    def _list_replaced(self, replacement: Replacement) -> Iterator[str]:
        """Yield the values of `replaces` for the new volume or project path."""
        for mount in self._project["services"][replacement.key].get("volumes") or ():
            if isinstance(mount, dict) and mount.get("target") == replacement.new.target:
                yield from as_str_list(mount.get(REPLACES_KEY), "")

        context = StackContext(self._stack, self._project)
        for key, entry in self._project.get("volumes", {}).items():
            options = entry.get("x-shoal") if isinstance(entry, dict) else None
            if isinstance(options, dict) and context.resolve_name("volumes", key, "") == replacement.new.source:
                yield from as_str_list(options.get(REPLACES), f"volumes.{key}.x-shoal.{REPLACES}")


def describe_replacements(stack: str, replacements: Iterable[Replacement]) -> Iterator[str]:
    """Yield one stop for each pair of volumes, however many services mount them."""
    unique: dict[tuple[str, str], Replacement] = {}
    for each in replacements:
        unique.setdefault((each.old, each.new.source), each)

    for each in unique.values():
        yield (
            f"service {each.key} would start with {_describe_new(stack, each.new)}, which is new and empty, in place of its "
            f"data at {each.target}. That data is in {_describe_old(stack, each)}. {_suggest_remedy(stack, each)}"
        )


def _describe_new(stack: str, mount: Mount) -> str:
    return "an anonymous volume" if mount.anonymous else _describe_volume(stack, mount.source)


def _describe_old(stack: str, replacement: Replacement) -> str:
    if replacement.detachment:
        return f"anonymous volume {replacement.old} on node {node_name(replacement.detachment.volume.node)}"
    if posixpath.isabs(replacement.old):
        return f"host path {replacement.old}"
    return _describe_volume(stack, replacement.old)


def _describe_volume(stack: str, name: str) -> str:
    path = path_of_volume(stack, name)
    return f"volume {name} ({display_path(path)})" if path else f"volume {name}"


def _suggest_remedy(stack: str, replacement: Replacement) -> str:
    if replacement.detachment and replacement.detachment.cause is Cause.NEW_START_FIRST:
        return "Each task that starts first gets such a volume. To keep the data, change `order: start-first` to `stop-first`"
    setting = _suggest_setting(stack, replacement)
    return f"To keep it, mount it as before, or copy it first (docs/reference/services.md){setting}"


def _suggest_setting(stack: str, replacement: Replacement) -> str:
    if replacement.new.anonymous:
        return ""
    setting = f"{{{REPLACES}: {json.dumps(_name_in_file(stack, replacement))}}}"
    if path := path_of_volume(stack, replacement.new.source):
        return f". To start without it, add `x-shoal: {{paths: {{{json.dumps(display_path(path))}: {setting}}}}}`"
    return f". To start without it, add `x-shoal: {setting}` to the new volume"


def _name_in_file(stack: str, replacement: Replacement) -> str:
    """Return how `replaces` names the old mount. An anonymous volume has only its path in the container."""
    if replacement.detachment:
        return replacement.target
    path = path_of_volume(stack, replacement.old)
    return display_path(path) if path else replacement.old.removeprefix(f"{stack}_")


def _index_mounts(spec: ServiceSpec) -> dict[str, Mount]:
    return {posixpath.normpath(mount.target): mount for mount in list_mounts(spec)}


def _find_mounts_in_place(mounts: Mapping[str, Mount], target: str) -> list[Mount]:
    """Return the mount that supplies `target`, or else those inside it. One that is added inside a mount replaces nothing."""
    if target in mounts:
        return [mounts[target]]
    if around := [path for path in mounts if path_below(path, target)]:
        return [mounts[max(around, key=len)]]
    return [mount for path, mount in mounts.items() if path_below(target, path)]


def _label(mount: Mount, name: str) -> str:
    return mount.volume_options.labels.get(name, "") if mount.volume_options else ""
