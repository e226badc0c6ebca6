"""Sends a project's paths to a daemon that cannot see them. common/projectfiles decides what is sent."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from cli.api.client import DaemonClient
from cli.compose.diagnostics import reporting_compose_errors
from cli.content_upload import ContentUpload
from cli.escape import echo, escape_control_chars
from cli.show.progress import with_progress_bar
from cli.stack.deployed.path_plan import files_api_path
from common.project_paths import display_path
from common.projectfiles.archive import listing_to_tree
from common.projectfiles.generation import FileDelivery
from common.projectfiles.listing import DIRECTORY
from common.projectfiles.mounts import ProjectPathPlan
from common.protocol.content_transfer import FILES_FROM_CONTENT_PATH
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.plans import FieldChange, Plan, Step


class ProjectFileSender:
    """Uploads the files of a plan. Raises CliError."""

    def __init__(self, client: DaemonClient, stack: str, plan: ProjectPathPlan) -> None:
        self._client = client
        self._stack = stack
        self._plan = plan
        self._files_path = files_api_path(stack)

    @property
    def has_uploads(self) -> bool:
        return any(delivery.needs_upload for delivery in self._plan.deliveries)

    def upload(self) -> None:
        for delivery in self._plan.deliveries:
            if delivery.needs_upload:
                self._upload(delivery)

    def _upload(self, delivery: FileDelivery) -> None:
        shown = escape_control_chars(display_path(delivery.path))
        echo(f"Sending {shown} ({_describe_files(delivery)})", err=True)
        query = {"tag": delivery.tag, "deployed": delivery.deployed_image.rpartition(":")[2]}

        def show_progress(chunks: Iterable[bytes], total: int) -> Iterable[bytes]:
            return with_progress_bar(chunks, f"Sending {shown}", total)

        with reporting_compose_errors():
            tree = listing_to_tree(delivery.location, delivery.listing, delivery.manifest)
            upload = ContentUpload(
                self._client, self._stack, f"path {delivery.path}", tree, show_progress, delivery.deployed_image
            )
            upload.post(FILES_FROM_CONTENT_PATH, upload.find_missing(), query).close()
        if delivery.combination:
            self._client.stream("POST", f"{self._files_path}/combine", query=delivery.combination).close()

    def add_to_plan(self, plan: Plan) -> Plan:
        """Add a step for each path whose files change."""
        steps = [_plan_step(delivery) for delivery in self._plan.deliveries if delivery.is_changed]
        return {**plan, "Steps": [*steps, *plan["Steps"]]}


def _plan_step(delivery: FileDelivery) -> Step:
    fields: list[FieldChange] = [
        {"Name": "send", "Old": "" if delivery.is_new else "the deployed files", "New": _describe_files(delivery)}
    ]
    action = "create" if delivery.is_new else "update"
    return {"Kind": "files", "Name": display_path(delivery.path), "Action": action, "Fields": fields, "Shown": fields}


def _describe_files(delivery: FileDelivery) -> str:
    sizes = [entry.size for entry in delivery.listing.values() if entry.kind != DIRECTORY]
    count = "1 file" if len(sizes) == 1 else f"{len(sizes):,} files"
    return f"{count}, {format_size(sum(sizes), 3)}"
