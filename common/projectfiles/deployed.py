"""Describes how a stack's project paths are deployed now, so that a deploy from any checkout continues with the same data."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from common.compose.mount_syntax import bound_device
from common.compose.names import Sections
from common.project_paths import CONTENT_NAME, CONTENT_POLICY_LABEL, FILES_IMAGE_LABEL, PATH_KIND_LABEL
from common.projectfiles.path_history import PathHistory

if TYPE_CHECKING:
    from common.responses.project_files import DeployedPathsJson

PATH_KEY = "x-shoal-path"  # in a mount of a revision: the project path whose volume or image it mounts
MOVED_TO_KEY = "x-shoal-moved-to"  # next to it: the path that the compose file has now, if it differs (moves.py)
REPLACES_KEY = "x-shoal-replaces"  # next to it: the path's `replaces`, for manager/stacks/deploys/empty_volumes.py
Mount = dict[str, Any]


class DataMount(NamedTuple):
    """Describes a writable mount of the volume of the path `root`. `subpath` is "" if all of the path is mounted."""

    service: str
    target: str
    root: str
    subpath: str


class DeployedContent(NamedTuple):
    """Describes what the current revision sends for a path. `kind` and `policy` are "" for a read-only path."""

    image: str = ""
    kind: str = ""
    policy: str = ""


class DeployedPaths(NamedTuple):
    """Holds the managers' answer to GET /shoal/v1/cluster/stacks/{name}/paths.

    - `project`: the mounts and volumes of the current revision.
    - `volumes`: the paths that have a volume, also after `shoal down`.
    - `unplaced`: the other paths of which nodes have a volume, such as unchanged config files. Empty without `volumes`.
    - `tags`: the tags of the stack's file images that need no upload.
    - `host_paths`: the directories on nodes in which the stack's services have kept data, also after `shoal down`.
    - `former_mounts`: the mounts before `shoal down`, of the services that have not been deployed since.
    - `former_contents`: the files before `shoal down`, of the paths without a volume that have not been deployed since.
    - `commit`: that of the current revision.
    - `clean_directory`: where the last deploy ran, if no revision had uncommitted changes. It is "" for a followed repository.
    - `histories`: the paths that each volume has had.
    """

    project: Sections = {}
    volumes: Collection[str] = ()
    tags: Collection[str] = ()
    host_paths: Collection[str] = ()
    unplaced: Collection[str] = ()
    former_mounts: Collection[DataMount] = ()
    former_contents: Mapping[str, DeployedContent] = {}
    commit: str = ""
    clean_directory: str | None = None
    histories: Mapping[str, PathHistory] = {}

    @classmethod
    def from_json(cls, body: DeployedPathsJson) -> DeployedPaths:
        commit = body["Commit"]
        return cls(
            body["Project"],
            body["Volumes"],
            body["Tags"],
            body["HostPaths"],
            body["Unplaced"],
            [DataMount(*mount) for mount in body["FormerMounts"]],
            {path: DeployedContent(*content) for path, content in body["FormerContents"].items()},
            commit if commit.isalnum() else "",  # it becomes an argument of git
            body["CleanDirectory"],
            {stored: PathHistory(*history) for stored, history in body["Histories"].items()},
        )

    def to_json(self) -> DeployedPathsJson:
        return {
            "Project": self.project,
            "Volumes": sorted(self.volumes),
            "Tags": sorted(self.tags),
            "HostPaths": sorted(self.host_paths),
            "OutdatedManager": "",  # clients of 0.8.0 require it
            "Unplaced": sorted(self.unplaced),
            "FormerMounts": sorted(self.former_mounts),
            "FormerContents": self.former_contents,
            "Commit": self.commit,
            "CleanDirectory": self.clean_directory,
            "Histories": self.histories,
        }

    def contents(self) -> dict[str, DeployedContent]:
        """Return the deployed content by path."""
        contents = {}
        for _, mount in service_mounts(self.project):
            if not is_path_mount(mount):
                continue
            if mount["type"] == "image":
                contents[mount[PATH_KEY]] = DeployedContent(image=mount["source"])
                continue
            labels = mount["volume"]["labels"]
            contents[mount[PATH_KEY]] = DeployedContent(
                image=labels.get(FILES_IMAGE_LABEL, ""),
                kind=labels[PATH_KIND_LABEL],
                policy=labels.get(CONTENT_POLICY_LABEL, ""),
            )
        return contents


def service_mounts(project: Sections) -> Iterator[tuple[str, Mount]]:
    """Yield the service name and the mount for all mounts of a normalized project."""
    for name, service in project.get("services", {}).items():
        for mount in service.get("volumes") or ():
            if isinstance(mount, dict):
                yield name, mount


def is_path_mount(mount: Mount) -> bool:
    """Return whether mounts.py wrote the mount. A compose file can put PATH_KEY on any other."""
    if not isinstance(mount.get(PATH_KEY), str) or "source" not in mount:
        return False
    labels = (mount.get("volume") or {}).get("labels")
    is_volume = mount.get("type") == "volume" and isinstance(labels, dict) and PATH_KIND_LABEL in labels
    return is_volume or mount.get("type") == "image"


def data_mounts(project: Sections) -> Iterator[DataMount]:
    """Yield the writable mounts of project volumes in a rewritten project."""
    for service, mount in service_mounts(project):
        if PATH_KEY in mount and mount.get("type") == "volume" and not mount.get("read_only"):
            options = mount.get("volume") or {}
            subpath = str(options.get("subpath", "")).removeprefix(CONTENT_NAME).lstrip("/")
            yield DataMount(service, posixpath.normpath(str(mount.get("target"))), mount[PATH_KEY], subpath)


def find_mounted_image(project: Sections, service: str, path: str) -> str:
    """Return the image with which a service mounts a read-only path, or ""."""
    for mount in project.get("services", {}).get(service, {}).get("volumes") or ():
        if isinstance(mount, dict) and mount.get(PATH_KEY) == path and mount["type"] == "image":
            return str(mount["source"])
    return ""


def host_source(project: Sections, mount: Mount) -> str:
    """Return the host path of a bind mount, or of a volume that binds a directory. Return "" for any other mount."""
    source = str(mount.get("source") or "")
    if mount.get("type") == "bind":
        return source
    if mount.get("type") == "volume":
        return bound_device(project.get("volumes", {}).get(source, {}), f"volumes.{source}")
    return ""
