"""Decides whether `shoal rollback` can undo a deploy that has failed or is slow."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import stack_api_path
from common.revision_notes import ROLLBACK_NOTE_PREFIX

if TYPE_CHECKING:
    from common.responses.stacks import StackDetailJson


def fetch_history(client: DaemonClient, stack: str) -> StackDetailJson | None:
    with suppress(CliError):
        deployed: StackDetailJson = client.get(stack_api_path(stack), projects=0)
        return deployed
    return None


def has_good_revision(stack: StackDetailJson | None) -> bool:
    """Return whether the newest revision is not the only one that may have worked. Earlier releases recorded no status."""
    revisions = stack.get("Revisions", []) if stack else []
    return any(revision.get("Status", "") in ("succeeded", "") for revision in revisions[:-1])


def is_rollback(stack: StackDetailJson) -> bool:
    return stack["Revisions"][-1].get("Note", "").startswith(ROLLBACK_NOTE_PREFIX)
