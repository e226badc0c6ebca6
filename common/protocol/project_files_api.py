"""Defines the endpoints with which a client sends a project's files to a cluster (common/projectfiles).

GET  /shoal/v1/cluster/stacks/{name}/paths   how the stack's paths are deployed (common/projectfiles/deployed.py)
POST /shoal/v1/stacks/{name}/files/check     compares files with a volume, on the node that has it, or with an image
POST /shoal/v1/stacks/{name}/files/combine   stores as `tag` the image `uploaded`, with the files that it keeps from `deployed`
GET  /shoal/v1/directories/nodes             lists the nodes that have files in each `directory` of the query
"""

from __future__ import annotations

from common.model.base import Spec
from common.projectfiles.listing import FileEntry

CHECK_FILES_PATH = "/shoal/v1/stacks/{name}/files/check"
COMBINE_FILES_PATH = "/shoal/v1/stacks/{name}/files/combine"
CHECK_LOCAL_FILES_PATH = "/shoal/v1/volumes/check-files"  # between nodes
LOCAL_DIRECTORIES_PATH = "/shoal/v1/directories"  # between nodes
FIND_DIRECTORIES_PATH = f"{LOCAL_DIRECTORIES_PATH}/nodes"
VOLUME_PRIMARY_PATH = "/shoal/v1/volume-primary"  # on the manager's UNIX socket


class CheckFilesRequest(Spec, frozen=True, kw_only=True):
    """Lists the files that a deploy would deliver to `volume`. `image` has the deployed files.

    `manifest` is a FilesManifest, and `tracking` is its FileTracking. With `usage_of`, a subpath or "", the response has only `usage`.
    """

    volume: str
    files: dict[str, FileEntry]
    manifest: str = "[]"
    tracking: str = "[]"
    policy: str = ""
    image: str = ""
    has_volume: bool = True
    is_other_directory: bool = False  # the stack was last deployed from another one
    usage_of: str | None = None


class CheckFilesResponse(Spec, frozen=True, kw_only=True):
    """Holds the encoded names of a MergePlan (common/projectfiles/merge.py). `ignored` is its `kept`, and `kept` is its `unverified`.

    - `is_complete`: false if the volume does not exist yet.
    - `is_unchanged`: the path has the files of the request's image, and the deploy would not change them.
    - `combined_digest`: for a path without a volume, the digest of the request's files together with the untracked ones that it lacks.
    - `usage`: see common/projectfiles/usage.py.
    """

    conflicts: list[str] = []
    kept: list[str] = []
    writes: list[str] = []
    removals: list[str] = []
    overwrites: list[str] = []
    skipped: list[str] = []
    ignored: list[str] = []
    uncommitted: list[str] = []
    added: list[str] = []
    replaced: list[str] = []
    senders: dict[str, str] = {}
    has_tracking: bool = False  # always set, because clients of 0.8.0 read it
    new_directories: list[str] = []
    is_complete: bool = False
    is_unchanged: bool = False
    combined_digest: str = ""
    usage: str = ""
