"""Defines the endpoints with which the managers find and import a Docker Compose project. They are for admins only."""

from __future__ import annotations

import hashlib

from common.model.base import Spec
from common.projectfiles.listing import FileEntry

FIND_PROJECT_PATH = "/shoal/v1/imports/project"  # between nodes; returns a list of FoundComposeProject
LIST_PROJECTS_PATH = "/shoal/v1/imports/projects"  # between nodes; returns the services of Docker's projects, by name
# These take a project's `name` and any number of `file`, and return a list of ProjectEnvFiles.
ENV_FILES_PATH = "/shoal/v1/imports/env-files"
LOCAL_ENV_FILES_PATH = "/shoal/v1/imports/env-files-local"  # between nodes
# These take a ComposeImport, have its node do the work of its state, and return an ImportReport.
ADVANCE_IMPORT_PATH = "/shoal/v1/imports/advance"
ADVANCE_LOCAL_IMPORT_PATH = "/shoal/v1/imports/advance-local"  # between nodes


class ImportReport(Spec, frozen=True, kw_only=True):
    """Reports a node's work for one state of an import.

    For a planned import, `sizes` has the bytes of each volume, and `read_only_files` the encoded listing of each read-only path.
    """

    is_done: bool = False
    message: str = ""
    error: str = ""
    notes: list[str] = []
    sizes: dict[str, int] = {}
    image_copies: dict[str, str] = {}  # for `Service.image_copies`
    read_only_files: dict[str, dict[str, FileEntry]] = {}


class ProjectEnvFiles(Spec, frozen=True, kw_only=True):
    """Holds the text of env files by name. Compose interpolates with those in `project`, and `services` has the requested ones."""

    project: dict[str, str] = {}
    services: dict[str, str] = {}


def digest_value(value: bytes) -> str:
    """Return the digest by which variables and secrets are compared, so that their values stay on the node."""
    return hashlib.sha256(value).hexdigest()
