"""Describes how a stack's project paths are deployed now, so that a deploy from any checkout continues with the same data."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from common.compose.names import Sections
from common.composefile.bind_mounts import bound_device
from common.project_paths import CONTENT_POLICY_LABEL, FILES_IMAGE_LABEL, PATH_KIND_LABEL

PATH_KEY = "x-shoal-path"  # in a mount of a revision: the project path whose volume or image it mounts
Mount = dict[str, Any]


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
    - `outdated_manager`: the name of a manager that does not support project paths, if any.
    """

    project: Sections = {}
    volumes: Collection[str] = ()
    tags: Collection[str] = ()
    host_paths: Collection[str] = ()
    outdated_manager: str = ""
    unplaced: Collection[str] = ()

    @classmethod
    def from_json(cls, body: Mapping[str, Any]) -> DeployedPaths:
        return cls(
            body["Project"], body["Volumes"], body["Tags"], body["HostPaths"], body["OutdatedManager"], body["Unplaced"]
        )

    def to_json(self) -> dict[str, Any]:
        return {
            "Project": self.project,
            "Volumes": sorted(self.volumes),
            "Tags": sorted(self.tags),
            "HostPaths": sorted(self.host_paths),
            "OutdatedManager": self.outdated_manager,
            "Unplaced": sorted(self.unplaced),
        }

    def contents(self) -> dict[str, DeployedContent]:
        """Return the deployed content by path."""
        contents = {}
        for _, mount in service_mounts(self.project):
            if PATH_KEY not in mount:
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


def host_source(project: Sections, mount: Mount) -> str:
    """Return the host path of a bind mount, or of a volume that binds a directory. Return "" for any other mount."""
    source = str(mount.get("source") or "")
    if mount.get("type") == "bind":
        return source
    if mount.get("type") == "volume":
        return bound_device(project.get("volumes", {}).get(source, {}), f"volumes.{source}")
    return ""
