"""Implements the steps that a deploy adds for a preview environment. They send no request for any other stack."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.escape import echo, escape_control_chars
from cli.stack.checkout.variables import fetch_stored_variables
from common.compose.variables import StoredVariables
from common.previews import PREVIEWS_PATH

if TYPE_CHECKING:
    from common.responses.previews import PreviewJson

REMOVAL_TIMEOUT = 600  # seconds
_REMOVAL_POLL_INTERVAL = 0.5


def fetch_variables_for_deploy(client: DaemonClient, stack: str) -> StoredVariables:
    """Wait for the removal of a former preview first, so that the deploy uses none of its variables or images. Raises CliError."""
    stored = fetch_stored_variables(client, stack)
    return _wait_for_removal(client, stack, stored) if stored.is_preview_removing else stored


def _wait_for_removal(client: DaemonClient, stack: str, stored: StoredVariables) -> StoredVariables:
    echo(f"Waiting until the former preview {stack} is removed", err=True)
    client.discard_prefetched()
    deadline = client.clock.monotonic() + REMOVAL_TIMEOUT
    while stored.is_preview_removing:
        former = _find_preview(client, stack)
        if former and former["RemovalBlockers"]:
            raise CliError(f"preview {stack} is not fully removed: {'; '.join(former['RemovalBlockers'])}")
        if client.clock.monotonic() > deadline:
            raise CliError(
                f"the former preview {stack} is still being removed: check its tasks with `shoal stack ps {stack}`"
            )
        client.clock.sleep(_REMOVAL_POLL_INTERVAL)
        stored = fetch_stored_variables(client, stack)
    return stored


def register_preview(client: DaemonClient, project: ComposeProject) -> str:
    """Create or renew the record after a dry run, so that whatever a failed deploy leaves behind expires. Return its ID, or ""."""
    if not project.compose.preview_group:
        return ""
    preview: PreviewJson = client.post(f"{PREVIEWS_PATH}/{project.name}")
    return preview["ID"]


def check_preview_not_removed(client: DaemonClient, stack: str, preview_id: str) -> None:
    """Raise CliError if the pull request was closed during the build, because a push or commit would create the preview again."""
    preview = _find_preview(client, stack)
    if preview is None or preview["ID"] != preview_id or preview["IsRemoving"]:
        raise CliError(f"preview {stack} was removed during the build: to create it again, repeat the command")


def print_preview_summary(client: DaemonClient, project: ComposeProject) -> None:
    if project.compose.preview_group and (preview := _find_preview(client, project.name)):
        echo(escape_control_chars(_describe_preview(preview)), err=True)


def _find_preview(client: DaemonClient, stack: str) -> PreviewJson | None:
    previews: list[PreviewJson] = client.get(PREVIEWS_PATH)
    return next((preview for preview in previews if preview["Name"] == stack), None)


def _describe_preview(preview: PreviewJson) -> str:
    address = preview["URLs"][0] if preview["URLs"] else "no route"
    date, _, time = preview["ExpiresAt"].partition("T")
    return f"Preview {preview['Name']}: {address} (expires {date} {time[:5]} UTC)"
