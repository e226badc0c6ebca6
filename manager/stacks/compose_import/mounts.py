"""Matches the mounts of Compose's containers with those of the stack's services, to decide what is copied where."""

from __future__ import annotations

import posixpath
from collections import Counter

from common.compose.names import STACK_LABEL
from common.ids import random_hex_id
from common.model import ContainerSpec, ServiceSpec
from common.model.compose_import import (
    SHOAL_ENGINE,
    ComposeMount,
    FoundComposeProject,
    ImportDifference,
    ImportedVolume,
)
from common.model.shared import Mount
from common.project_paths import display_path, is_files_image, path_of_volume
from common.protocol.compose_import_api import digest_value
from common.specs.bind_mounts import can_hold_data, is_within, mount_host_path
from manager.stacks.plans.translate import PreparedDeployment


def container_spec_of(spec: ServiceSpec) -> ContainerSpec:
    return spec.task_template.container_spec or ContainerSpec()


class MountMatcher:
    """Computes its results on construction. `obstacles` explains what the stack would not get, and `lost` names such data.

    `copied_paths` are the paths on the node, outside the engine's volumes, that the stack replaces with its own copy.
    """

    def __init__(self, prepared: PreparedDeployment, project: FoundComposeProject) -> None:
        self.volumes: dict[str, ImportedVolume] = {}
        self.read_only_paths: dict[str, str] = {}
        self.copied_paths: set[str] = set()
        self.used_in_place: set[str] = set()
        self.obstacles: list[str] = []
        self.lost: set[str] = set()
        self.differences: list[ImportDifference] = []
        self._prepared = prepared
        self._project = project
        self._content_digests = {*map(digest_value, prepared.deployment.contents.values())}
        self._volume_of_source: dict[str, str] = {}

        slots: Counter[str] = Counter()
        for container in project.containers:
            slots[container.service] += 1
            if container.service in prepared.services:
                self._match_container(container.service, slots[container.service], container.volumes)
                self._compare_access(container.service, container.volumes)
        self._match_unmounted_volumes()
        for volume in self.volumes.values():
            self._drop_nested_sources(volume)

    @property
    def replaced_paths(self) -> set[str]:
        """The paths on the node that the stack no longer reads or writes, including those of volumes."""
        return self.copied_paths.union(*(volume.sources.values() for volume in self.volumes.values()))

    def _match_container(self, key: str, slot: int, mounts: list[ComposeMount]) -> None:
        spec = container_spec_of(self._prepared.services[key])
        by_target = {posixpath.normpath(mount.target): mount for mount in spec.mounts}
        for old in mounts:
            new = by_target.get(old.target)
            if old.is_anonymous and (new is None or new.anonymous):
                self._add_anonymous_volume(key, slot, old)
            elif new is not None:
                self._match_mount(key, old, new)
            elif old.target in _secret_and_config_targets(spec):
                self._check_secret_or_config(key, old)
            elif old.volume or can_hold_data(old.source):
                self._reject_mount(key, old)

    def _compare_access(self, key: str, mounts: list[ComposeMount]) -> None:
        spec = container_spec_of(self._prepared.services[key])
        old = {mount.target: mount for mount in mounts}
        new = {posixpath.normpath(mount.target): mount for mount in spec.mounts if mount.type != "tmpfs"}
        files = _secret_and_config_targets(spec)

        changes = [f"the content of {target} is new, or cannot be compared" for target in sorted(files - old.keys())]
        removed = sorted(old.keys() - new.keys() - files)
        changes += [f"the mount at {target} is removed" for target in removed if not old[target].is_anonymous]
        for target, mount in new.items():
            if target not in old:
                is_nested_path = is_within(target, old) and path_of_volume(self._prepared.name, mount.source)
                if not is_nested_path:
                    changes.append(f"a mount at {target} is added")
            elif mount.read_only != old[target].read_only:
                changes.append(f"{target} becomes {'read-only' if mount.read_only else 'writable'}")
            elif mount_host_path(mount) not in ("", old[target].source):
                changes.append(f"{target} changes from {old[target].source} to {mount_host_path(mount)}")
        self.differences += [ImportDifference(text=f"service {key}: {change}") for change in changes]

    def _match_mount(self, key: str, old: ComposeMount, new: Mount) -> None:
        if not old.volume and not can_hold_data(old.source):
            return
        is_same_volume = bool(old.volume) and old.volume == new.source
        if mount_host_path(new) == old.source:
            if not old.read_only:
                self.used_in_place.add(_describe(old))
            if old.volume:
                text = f"service {key}: `docker compose down -v` or a prune would delete its data in {old.source}"
                self.differences.append(ImportDifference(text=text))
        elif is_same_volume and (self._project.engine == SHOAL_ENGINE or (old.is_remote and not _is_local_volume(new))):
            self.used_in_place.add(f"volume {old.volume}")
        elif new.type == "image" and is_files_image(new.source) and old.read_only:
            self.read_only_paths[old.source] = new.source
            self.copied_paths.add(old.source)
        elif _is_local_volume(new) and not old.is_remote:
            self._add_named_volume(old, new)
        else:
            self._reject_mount(key, old)

    def _match_unmounted_volumes(self) -> None:
        """Match by name the volumes of services that have no container."""
        unmounted = {old.volume: old for old in self._project.volumes if old.source not in self._volume_of_source}
        for key, spec in self._prepared.services.items():
            for new in container_spec_of(spec).mounts:
                if new.source in unmounted:
                    self._match_mount(key, unmounted[new.source], new)

    def _add_anonymous_volume(self, key: str, slot: int, old: ComposeMount) -> None:
        mode = self._prepared.services[key].mode
        replicas = mode.replicated.replicas if mode.replicated else None
        if mode.global_ or mode.global_job or mode.replicated_job or slot > (1 if replicas is None else replicas):
            self.obstacles.append(
                f"service {key} has no replica {slot} to receive the anonymous volume at {old.target}: deploy as many "
                "replicas as Compose runs"
            )
        title = f"{old.target} of {key}.{slot}"
        labels = {STACK_LABEL: self._prepared.name}
        volume = ImportedVolume(
            name=random_hex_id(), title=title, labels=labels, service=key, slot=slot, target=old.target
        )
        self._add_source(volume, "", old)

    def _add_named_volume(self, old: ComposeMount, new: Mount) -> None:
        path = path_of_volume(self._prepared.name, new.source)
        title = new.source if path is None else display_path(path)
        options = new.volume_options
        labels = options.labels if options and not new.external else {}
        is_whole_volume = bool(old.volume) and path is None
        subpath = options.subpath if options and not is_whole_volume else ""
        self._add_source(ImportedVolume(name=new.source, title=title, labels=labels), subpath, old)

    def _add_source(self, volume: ImportedVolume, subpath: str, old: ComposeMount) -> None:
        volume = self.volumes.setdefault(volume.name, volume)
        if not old.volume:
            self.copied_paths.add(old.source)
        if volume.sources.setdefault(subpath, old.source) != old.source:
            self._reject_merge(volume, volume.sources[subpath], old.source)
        if self._volume_of_source.setdefault(old.source, volume.name) != volume.name:
            self.obstacles.append(
                f"Compose's containers share {_describe(old)}, but the stack would have separate copies: mount one "
                "named volume in all of these services"
            )

    def _drop_nested_sources(self, volume: ImportedVolume) -> None:
        for subpath, source in sorted(volume.sources.items(), reverse=True):
            outer = next((p for p in volume.sources if p != subpath and is_within(f"/{subpath}", [f"/{p}"])), None)
            if outer is None:
                continue
            if source != posixpath.join(volume.sources[outer], subpath.removeprefix(outer).lstrip("/")):
                self._reject_merge(volume, volume.sources[outer], source)
            del volume.sources[subpath]

    def _check_secret_or_config(self, key: str, old: ComposeMount) -> None:
        self.copied_paths.add(old.source)
        if old.digest not in self._content_digests:
            self.obstacles.append(
                f"service {key} would get other content at {old.target}: copy {old.source} from the node into the project"
            )

    def _reject_merge(self, volume: ImportedVolume, first: str, second: str) -> None:
        self.obstacles.append(f"{volume.title} would replace both {first} and {second}: use the file that Compose runs")

    def _reject_mount(self, key: str, old: ComposeMount) -> None:
        if not old.read_only:
            self.lost.add(_describe(old))
        if old.is_remote:
            remedy = "declare it with the driver_opts that `docker volume inspect` shows (plugins are not supported)"
        else:
            remedy = "mount it as in the file that Compose runs"
        self.obstacles.append(f"service {key} would lose {_describe(old)} at {old.target}: {remedy}")


def _describe(mount: ComposeMount) -> str:
    return f"volume {mount.volume}" if mount.volume else mount.source


def _is_local_volume(mount: Mount) -> bool:
    driver = mount.volume_options.driver_config if mount.volume_options else None
    has_fixed_name = bool(mount.source) and "{{" not in mount.source
    return mount.type == "volume" and has_fixed_name and not (driver and driver.options)


def _secret_and_config_targets(spec: ContainerSpec) -> set[str]:
    secrets = {posixpath.join("/run/secrets", secret.file.name) for secret in spec.secrets if secret.file}
    return secrets | {posixpath.join("/", config.file.name) for config in spec.configs if config.file}
