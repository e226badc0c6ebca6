"""Rewrites a project's mounts of project paths as mounts of volumes and images."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection
from typing import Any, NamedTuple

from common.compose.errors import ComposeError
from common.compose.keys import check_compose_keys
from common.compose.mount_syntax import bound_device
from common.compose.names import EXTENSION_KEY, Sections
from common.compose.values import as_bool, as_str
from common.composefile.project_paths import MOVE_SETTINGS, PATHS_KEY, ProjectPaths
from common.project_paths import (
    AUTOMATIC,
    CONTENT_NAME,
    CONTENT_POLICY_LABEL,
    DATA,
    DATA_PATH,
    FILES,
    FILES_IMAGE_LABEL,
    PATH_KIND_LABEL,
    SEED,
    display_path,
    path_below,
    project_volume_name,
    volume_key,
)
from common.projectfiles.comparison import CheckFiles
from common.projectfiles.contents import (
    PathContent,
    PathSource,
    choose_mount_point,
    choose_read_only_content,
    choose_volume_content,
    is_config_file,
)
from common.projectfiles.deployed import (
    PATH_KEY,
    DeployedContent,
    DeployedPaths,
    Mount,
    find_mounted_image,
    host_source,
    service_mounts,
)
from common.projectfiles.generation import FileDelivery, GenerationPlanner, SentPath
from common.projectfiles.host_data import find_host_data
from common.projectfiles.layout import VolumeLayout, nearest_ancestor
from common.projectfiles.listing import FileEntry
from common.projectfiles.moves import PathMoves, without_move_settings
from common.projectfiles.parent_mounts import find_included_roots, is_parent_directory
from common.projectfiles.project_root import find_separable_paths, list_unmounted_entries
from common.projectfiles.replaced import check_data_not_replaced
from common.projectfiles.sharing import describe_unshared_volume
from common.projectfiles.unfetched import UnfetchedFiles
from common.projectfiles.usage import fetch_usage, is_unwritten

MAX_VOLUME_NAME_LENGTH = 200  # leaves room in a file name for the suffixes of replicas and set-aside copies


class ProjectPathPlan(NamedTuple):
    """Holds the rewritten project, the files to send, and notes for the user.

    `reported_notes` still apply, but an earlier deploy has printed them, so only a plan repeats them.
    `warnings` name the untracked files that are replaced, and `unfetched` what the checkout lacks of its commit, by path.
    `new_volumes` lists the paths that get their first volume although no setting asks for one.
    """

    project: dict[str, dict[str, dict[str, Any]]]
    deliveries: list[FileDelivery]
    notes: list[str]
    reported_notes: list[str]
    warnings: list[str]
    unfetched: dict[str, UnfetchedFiles]
    new_volumes: list[PathSource]
    sent_paths: list[SentPath]


def plan_project_paths(
    stack: str,
    project: Sections,
    selected: Collection[str],
    paths: ProjectPaths,
    deployed: DeployedPaths,
    registry: str,
    check: CheckFiles,
    cache_directory: str = "",
    *,
    keeps_deployed_files: bool = False,
    is_followed: bool = False,
) -> ProjectPathPlan:
    """Plan the paths that the `selected` services mount, or those of all services if it is empty. Blocking. Raises ComposeError.

    With `keeps_deployed_files`, as for a one-off command, only paths that are not deployed get the checkout's files.
    """
    moves = PathMoves(stack, project, paths, deployed)
    paths = moves.with_unused_moves(paths)
    current = moves.with_current_paths(deployed)
    generations = GenerationPlanner(stack, current, registry, check, is_followed)
    planner = _MountPlanner(
        stack,
        project,
        selected,
        without_move_settings(paths),
        current,
        moves,
        generations,
        cache_directory,
        keeps_deployed_files,
    )
    plan = planner.plan()
    check_data_not_replaced(stack, plan.project, paths, deployed, moves, check)
    plan.notes.extend(paths.describe_unused_moves())
    plan.notes.extend(moves.describe_reused_paths(plan.project))
    return plan


class _MountPlanner:
    def __init__(
        self,
        stack: str,
        project: Sections,
        selected: Collection[str],
        paths: ProjectPaths,
        deployed: DeployedPaths,
        moves: PathMoves,
        generations: GenerationPlanner,
        cache_directory: str,
        keeps_deployed_files: bool,
    ) -> None:
        self._cache_directory = cache_directory
        self._stack = stack
        self._project = project
        self._selected = selected
        self._paths = paths
        self._deployed = deployed
        self._moves = moves
        self._generations = generations
        self._keeps_deployed_files = keeps_deployed_files
        self._deployed_contents = deployed.contents()
        self._locations = {path: source for source, path in paths.by_source.items()}
        self._host_data = find_host_data(project, paths, deployed)
        writable = [path for path in paths.writable if not nearest_ancestor(path, self._host_data)]
        self._layout = VolumeLayout(writable, deployed.volumes, paths.settings, self._find_separate_paths(writable))
        self._contents: dict[str, PathContent] = {}
        self._plan = ProjectPathPlan(
            {section: dict(entries) for section, entries in project.items()},
            deliveries=generations.deliveries,
            notes=generations.notes,
            reported_notes=[],
            warnings=generations.warnings,
            unfetched=generations.unfetched,
            new_volumes=[],
            sent_paths=generations.sent_paths,
        )

    def _find_separate_paths(self, writable: Collection[str]) -> set[str]:
        unplaced = self._unplaced_paths(writable)
        if "." not in self._deployed.volumes or self._moves.stored_path(".") != ".":  # nodes find it by its name
            return unplaced

        def is_unwritten_in_root(path: str) -> bool:
            return is_unwritten(fetch_usage(self._generations.check, self._volume_name("."), path))

        others = {*writable} - unplaced
        return unplaced | find_separable_paths(
            others, self._paths.settings, self._deployed, self._unchanged_services(), is_unwritten_in_root
        )

    def _unchanged_services(self) -> set[str]:
        """Return the services whose deployed mounts this command leaves as they are."""
        deployed = set(self._deployed.project.get("services", {}))
        if self._keeps_deployed_files:
            return deployed
        return deployed.difference(self._selected or deployed) | self._paths.inactive_services

    def _unplaced_paths(self, writable: Collection[str]) -> set[str]:
        """Add the config files of a mounted project, because their unchanged copies may have been pruned after `shoal down`."""
        in_project = (path for path in writable if nearest_ancestor(path, self._deployed.volumes) == ".")
        return {*self._deployed.unplaced, *(path for path in in_project if is_config_file(self._locations[path]))}

    def plan(self) -> ProjectPathPlan:
        for path in self._paths.settings:
            self._check_settings(path)
        for name in self._selected or self._project["services"]:
            service = self._project["services"][name]
            if service.get("volumes"):
                mounts = self._rewrite_mounts(service["volumes"], f"services.{name}.volumes")
                self._plan.project["services"][name] = {**service, "volumes": mounts}
        if self._keeps_deployed_files:
            self._keep_mounted_images()
        self._drop_replaced_volumes()
        self._note_unshared_volumes()
        return self._plan

    def _note_unshared_volumes(self) -> None:
        for path, content in DeployedPaths(self._plan.project).contents().items():
            if content.kind != DATA_PATH:
                continue
            has_volume = self._moves.current_path(path) in self._deployed.volumes
            notes = self._plan.reported_notes if has_volume else self._plan.notes
            notes.extend(describe_unshared_volume(self._stack, path))

    def _keep_mounted_images(self) -> None:
        """Give each service the version of a read-only path that it runs. They differ after a partial deploy."""
        for name, mount in service_mounts(self._plan.project):
            if PATH_KEY in mount and mount["type"] == "image":
                mount["source"] = find_mounted_image(self._deployed.project, name, mount[PATH_KEY]) or mount["source"]

    def _check_settings(self, path: str) -> None:
        where = f"{PATHS_KEY}.{display_path(path)}"
        policy = as_str(self._paths.settings[path].get("content"), f"{where}.content")
        if policy not in ("", DATA, SEED, FILES):
            raise ComposeError(f"{where}.content", f"unknown value {policy!r}: use {DATA}, {SEED} or {FILES}")

        has_volume_options = _check_volume_options(self._volume_options(path), where)
        root = self._layout.find_root(path)
        if host_root := nearest_ancestor(path, self._host_data):
            if has_volume_options:
                raise ComposeError(where, f"these options need a volume, but {self._describe_host_data(host_root)}")
            if policy == FILES and os.path.exists(self._find_location(path)):
                raise ComposeError(
                    where, f"`content: {FILES}` needs a volume, but {self._describe_host_data(host_root)}"
                )
        elif not root and path not in self._locations:
            raise ComposeError(where, f"no service mounts the project path {display_path(path)}")
        elif root and root != path:
            raise ComposeError(
                where, f"its data is in the volume of {display_path(root)}: set the options for that path"
            )
        elif not root and (has_volume_options or policy in (DATA, SEED)):
            raise ComposeError(where, f"all mounts of it are read-only, so only `content: {FILES}` applies")

    def _volume_options(self, path: str) -> dict[str, Any]:
        return {key: value for key, value in self._paths.settings.get(path, {}).items() if key != "content"}

    def _rewrite_mounts(self, mounts: list[Mount], where: str) -> list[Mount]:
        rewritten = []
        nested = []
        for index, mount in enumerate(mounts):
            path = self._paths.by_source.get(host_source(self._project, mount))
            if path is None:
                rewritten.append(mount)
            elif host_root := nearest_ancestor(path, self._host_data):
                rewritten.append(self._keep_host_mount(mount, path, host_root))
            else:
                self._check_bind_options(mount, path, f"{where}[{index}]")
                rewritten.append(self._rewrite_mount(mount, path, f"{where}[{index}]"))
                nested += self._nested_mounts(mount, path, f"{where}[{index}]")

        targets = {posixpath.normpath(str(mount.get("target"))) for mount in rewritten}
        by_target = {mount["target"]: mount for mount in nested if mount["target"] not in targets}
        return [*rewritten, *by_target.values()]

    def _check_bind_options(self, mount: Mount, path: str, where: str) -> None:
        options = mount.get("bind") or {}
        propagation = as_str(options.get("propagation"), where)
        if propagation not in ("", "private", "rprivate"):
            message = f"{display_path(path)} cannot have propagation {propagation}: mount an absolute path on the nodes"
            raise ComposeError(where, message)
        must_exist = not as_bool(options.get("create_host_path", True), where)
        is_deployed = path in {*self._deployed_contents, *self._deployed.former_contents, *self._deployed.volumes}
        if must_exist and not is_deployed and not os.path.exists(self._locations[path]):
            raise ComposeError(where, f"{display_path(path)} does not exist: create it, or set bind.create_host_path")

    def _keep_host_mount(self, mount: Mount, path: str, root: str) -> Mount:
        source = posixpath.normpath(f"{self._host_data[root]}/{path_below(root, path)}")
        note = self._describe_host_data(root)
        if note not in self._plan.notes:
            self._plan.notes.append(note)
        if source == host_source(self._project, mount):
            return mount
        if mount["type"] == "bind":
            return {**mount, "source": source}
        self._keep_bound_device(mount["source"], source)
        return mount

    def _keep_bound_device(self, key: str, device: str) -> None:
        volume = self._project["volumes"][key]
        self._plan.project["volumes"][key] = {**volume, "driver_opts": {**volume["driver_opts"], "device": device}}

    def _describe_host_data(self, path: str) -> str:
        shown = display_path(path)
        return (
            f"{shown} stays in {self._host_data[path]} on its node, where an earlier deploy mounted it. To use a volume instead, "
            f"copy it from there into the project, and add `x-shoal: {{paths: {{{shown}: {{content: {SEED}}}}}}}`. "
            "Remove the setting after that deploy if later edits in the project should reach the volume"
        )

    def _rewrite_mount(self, mount: Mount, path: str, where: str) -> Mount:
        root = self._layout.find_root(path)
        if root and root != path and self._is_separate_file(path, root, where):
            root = path if path in self._paths.writable else ""
        if root:
            return self._volume_mount(mount, root, path_below(root, path) or "", where)

        content = self._choose_content(path, where, is_volume=False)
        image_mount = {"type": "image", "source": content.image, "image": {"subpath": CONTENT_NAME}, PATH_KEY: path}
        return {**image_mount, "target": mount.get("target"), "read_only": True}

    def _is_separate_file(self, path: str, root: str, where: str) -> bool:
        """Return whether `path` is a file that is sent by itself instead of with the directory that contains it.

        That is the case if nothing is sent for the directory, or if it is the whole project, whose files change with every deploy.
        """
        if root == "." and path not in self._paths.writable:
            was_sent = path in self._deployed_contents or path in self._deployed.former_contents
            return was_sent or is_config_file(self._locations[path])
        if path in self._deployed_contents or path in self._deployed.unplaced:
            return not self._choose_content(root, where, is_volume=True).image
        has_volume = root in self._deployed.volumes and path in self._paths.writable
        if has_volume or not os.path.isfile(self._locations[path]):
            return False
        return not self._choose_content(root, where, is_volume=True).image

    def _nested_roots(self, path: str) -> dict[str, str]:
        nested = self._layout.nested_roots(path)
        if not is_parent_directory(path):
            return nested
        roots = {self._layout.find_root(each) for each in self._paths.writable}
        locations = {**self._locations, path: self._find_location(path)}
        return nested | find_included_roots(path, roots, locations, self._deployed)

    def _nested_mounts(self, mount: Mount, path: str, where: str) -> list[Mount]:
        mounts = []
        for root, relative in self._nested_roots(path).items():
            target = posixpath.normpath(f"{mount.get('target')}/{relative}")
            mounts.append(self._volume_mount({**mount, "target": target}, root, "", where))
        return mounts

    def _volume_mount(self, mount: Mount, root: str, relative: str, where: str) -> Mount:
        content = self._choose_content(root, where, is_volume=True)
        options = self._volume_options(root)
        labels = {PATH_KIND_LABEL: DATA_PATH if options else content.kind}
        if content.image:
            labels[FILES_IMAGE_LABEL] = content.image
            labels[CONTENT_POLICY_LABEL] = content.policy
        self._declare_volume(root, options, where)
        subpath = posixpath.normpath(f"{CONTENT_NAME}/{relative}")
        return {
            "type": "volume",
            "source": volume_key(self._moves.stored_path(root)),
            "target": mount.get("target"),
            "read_only": as_bool(mount.get("read_only"), where),
            "volume": {"nocopy": True, "subpath": subpath, "labels": labels},
            **self._moves.mount_keys(root),
        }

    def _volume_name(self, root: str) -> str:
        return project_volume_name(self._stack, self._moves.stored_path(root))

    def _declare_volume(self, root: str, options: dict[str, Any], where: str) -> None:
        key = volume_key(self._moves.stored_path(root))
        if key in self._project["volumes"]:
            raise ComposeError(f"volumes.{key}", f"this name is reserved for {display_path(root)}: rename the volume")
        if len(self._volume_name(root)) > MAX_VOLUME_NAME_LENGTH:
            raise ComposeError(where, f"{display_path(root)} is too long for the name of its volume: shorten the path")
        self._plan.project["volumes"][key] = {EXTENSION_KEY: options} if options else {}

    def _choose_content(self, path: str, where: str, *, is_volume: bool) -> PathContent:
        """Decide on the path's content once, and record its delivery."""
        if path in self._contents:
            return self._contents[path]
        deployed = self._find_last_content(path, is_volume=is_volume)
        source = PathSource(
            path=path,
            location=self._find_location(path),
            where=where,
            policy=self._paths.settings.get(path, {}).get("content") or AUTOMATIC,
            nested=self._find_mount_points(path),
            deployed=deployed,
            volume=self._volume_name(path),
            cache_directory=self._cache_directory,
            unmounted=self._find_unmounted_entries(path),
            is_image_lost=bool(deployed.image) and not self._generations.is_stored(deployed.image),
        )
        content = choose_volume_content(source) if is_volume else choose_read_only_content(source)
        content = self._with_image(source, content, is_volume=is_volume)

        has_volume = path in self._deployed.volumes
        if is_volume and content.kind == DATA_PATH and source.policy == AUTOMATIC and not has_volume:
            self._plan.new_volumes.append(source)
        if content.reason and not has_volume:
            self._plan.notes.append(f"{display_path(path)} {content.reason}")
        if has_volume and source.policy == SEED and source.deployed.policy != SEED:
            self._plan.notes.append(f"{display_path(path)} has a volume, so it is copied only if that volume is empty")
        self._contents[path] = content
        return content

    def _find_unmounted_entries(self, root: str) -> list[str]:
        """Return the rest of the project, if its volume only remains in use for paths inside it."""
        if root != "." or root in self._locations or any(map(is_parent_directory, self._locations)):
            return []
        mounted = [path for path in self._locations if self._layout.find_root(path) == root]
        return list_unmounted_entries(self._find_location(root), mounted)

    def _find_last_content(self, path: str, *, is_volume: bool) -> DeployedContent:
        if path in self._deployed_contents:
            return self._deployed_contents[path]
        former = self._deployed.former_contents.get(path, DeployedContent())
        return former if is_volume == bool(former.kind) else DeployedContent()

    def _with_image(self, source: PathSource, content: PathContent, *, is_volume: bool) -> PathContent:
        deployed = source.deployed
        is_deployed = source.path in self._deployed_contents and is_volume == bool(deployed.kind)
        if self._keeps_deployed_files and is_deployed:
            if content.listing is not None:
                self._generations.note_undeployed_changes(source, content, content.listing)
            return PathContent(image=deployed.image, kind=deployed.kind, policy=deployed.policy)
        return self._generations.with_image(source, content)

    def _find_mount_points(self, path: str) -> dict[str, FileEntry]:
        mount_points = {}
        for root, relative in self._nested_roots(path).items():
            deployed = self._deployed_contents.get(root, DeployedContent())
            mount_points[relative] = choose_mount_point(self._find_location(root), deployed)
        return mount_points

    def _find_location(self, path: str) -> str:
        """Return where the path is on this machine, or "". An existing volume may be mounted only through outer or inner paths."""
        if path in self._locations:
            return self._locations[path]
        if outer := nearest_ancestor(path, self._locations):
            directory = os.path.realpath(self._locations[outer])
            location = os.path.normpath(os.path.join(directory, str(path_below(outer, path))))
            return location if os.path.realpath(location) == location else ""  # only a mount's source is followed
        inner = next((inner for inner in self._locations if path_below(path, inner)), "")
        if not inner:
            return ""
        steps_up = [os.pardir for _ in str(path_below(path, inner)).split("/")]
        return os.path.normpath(os.path.join(self._locations[inner], *steps_up))

    def _drop_replaced_volumes(self) -> None:
        """Drop the volumes that bound a project path, so that the revision does not depend on the checkout's location."""
        mounted = {mount.get("source") for _, mount in service_mounts(self._plan.project)}
        for key, volume in self._project["volumes"].items():
            if key not in mounted and bound_device(volume, f"volumes.{key}") in self._paths.by_source:
                del self._plan.project["volumes"][key]


def _check_volume_options(options: dict[str, Any], where: str) -> bool:
    """Return whether any option takes effect. Raises ComposeError."""
    if not options:
        return False
    from common.compose import volume_options  # it imports the model, which would double the time of a deploy

    check_compose_keys(options, ("content", *MOVE_SETTINGS, *volume_options.KEYS), where)
    return bool(volume_options.parse_volume_options(options, where))
