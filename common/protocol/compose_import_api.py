"""Defines the endpoints with which the managers find and import a Docker Compose project. They are for admins only."""

from __future__ import annotations

import hashlib

from common.model.base import Spec

FIND_PROJECT_PATH = "/shoal/v1/imports/project"  # between nodes; returns a list of FoundComposeProject
# These take a ComposeImport, have its node do the work of its state, and return an ImportReport.
ADVANCE_IMPORT_PATH = "/shoal/v1/imports/advance"
ADVANCE_LOCAL_IMPORT_PATH = "/shoal/v1/imports/advance-local"  # between nodes


class ImportReport(Spec, frozen=True, kw_only=True):
    """Reports a node's work for one state of an import. `sizes` has the bytes of each volume of a planned import."""

    is_done: bool = False
    message: str = ""
    error: str = ""
    notes: list[str] = []
    sizes: dict[str, int] = {}


def digest_value(value: bytes) -> str:
    """Return the digest by which variables and secrets are compared, so that their values stay on the node."""
    return hashlib.sha256(value).hexdigest()
