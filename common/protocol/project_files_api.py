"""Defines the endpoints with which a client sends a project's files to a cluster (common/projectfiles).

GET  /shoal/v1/cluster/stacks/{name}/paths   how the stack's paths are deployed (common/projectfiles/deployed.py)
POST /shoal/v1/stacks/{name}/files?tag=TAG   stores the tar archive in the body as an image in the built-in registry
POST /shoal/v1/stacks/{name}/files/check     compares files with a volume, on the node that has it
GET  /shoal/v1/directories/nodes             lists the nodes that have files in each `directory` of the query
"""

from __future__ import annotations

from common.model.base import Spec
from common.projectfiles.listing import FileEntry

UPLOAD_FILES_PATH = "/shoal/v1/stacks/{name}/files"
CHECK_FILES_PATH = f"{UPLOAD_FILES_PATH}/check"
CHECK_LOCAL_FILES_PATH = "/shoal/v1/volumes/check-files"  # between nodes
LOCAL_DIRECTORIES_PATH = "/shoal/v1/directories"  # between nodes
FIND_DIRECTORIES_PATH = f"{LOCAL_DIRECTORIES_PATH}/nodes"
VOLUME_PRIMARY_PATH = "/shoal/v1/volume-primary"  # on the manager's UNIX socket
MAX_REPORTED_NAMES = 5


class CheckFilesRequest(Spec, frozen=True, kw_only=True):
    """Lists the files that a deploy would deliver to `volume`."""

    volume: str
    files: dict[str, FileEntry]


class CheckFilesResponse(Spec, frozen=True, kw_only=True):
    """Names the first few conflicts, and removed files that the volume would keep (common/projectfiles/merge.py)."""

    conflicts: list[str] = []
    kept: list[str] = []
