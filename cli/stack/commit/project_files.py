"""Sends a project's paths to a daemon that cannot see them. common/projectfiles decides what is sent."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from cli.api.errors import ApiError, CliError
from cli.api.urls import object_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.content_upload import ContentUpload
from cli.escape import echo, escape_control_chars
from cli.show.progress import with_progress_bar
from cli.stack.checks.renamed_directory import check_directory_not_renamed
from cli.stack.confirm.differences import CheckoutDifference
from cli.stack.deployed.node import DeployTargetNode
from common.compose.import_choice import ASK_ABOUT_IMPORT
from common.compose.names import Sections
from common.composefile.project_paths import find_project_paths
from common.fs.file_tree import stream_tar
from common.fs.scan_cache import user_scan_cache_directory
from common.project_paths import display_path
from common.projectfiles.archive import listing_to_tree
from common.projectfiles.conflicts import check_not_on_nodes
from common.projectfiles.generation import FileDelivery
from common.projectfiles.listing import DIRECTORY
from common.projectfiles.mounts import plan_project_paths
from common.projectfiles.usage import USAGE_FIELD
from common.protocol.content_transfer import FILES_FROM_CONTENT_PATH
from common.text.sizes import format_size

if TYPE_CHECKING:
    from common.responses.plans import FieldChange, Plan, Step
    from common.responses.project_files import FileCheckJson

_FIND_DIRECTORIES_PATH = "/shoal/v1/directories/nodes"  # common/protocol/project_files_api.py imports the model
_DIRECTORIES_PER_REQUEST = 16  # keeps the URL within the daemon's limit


class ProjectFileSender:
    """Plans the paths of one deployment, and checks them against the stack's volumes. Raises CliError."""

    def __init__(self, node: DeployTargetNode, project: ComposeProject, sections: Sections) -> None:
        self._node = node
        self._client = node.client
        self._directory = project.files.directory
        self._compose = project.compose
        self._stack = project.name
        self._files_path = "/shoal/v1" + object_path("stacks", project.name, "files")
        deployed = node.deployed_paths(project.name)
        if deployed.outdated_manager:
            raise CliError(
                f"the project mounts its own files or directories, which manager {deployed.outdated_manager} cannot receive "
                "because it runs an earlier release: run `shoal cluster upgrade` first"
            )

        with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
            paths = find_project_paths(project.compose)
            check_directory_not_renamed(node, project, paths.writable)
            self._plan = plan_project_paths(
                project.name,
                sections,
                project.only,
                paths,
                deployed,
                node.registry,
                self._check,
                user_scan_cache_directory(),
                keeps_deployed_files=project.keeps_deployed_files,
                is_followed=project.is_followed,
            )
            is_undecided = project.import_choice == ASK_ABOUT_IMPORT
            if self._plan.new_volumes and is_undecided and not node.sees_project_files(project.compose):
                self._check_new_volumes()

    @property
    def project(self) -> Sections:
        """The project with volumes and images in place of its paths."""
        return self._plan.project

    @property
    def notes(self) -> list[str]:
        return [escape_control_chars(note) for note in self._plan.notes]

    @property
    def reported_notes(self) -> list[str]:
        """The notes that only a preview repeats."""
        return [escape_control_chars(note) for note in self._plan.reported_notes]

    @property
    def warnings(self) -> list[CheckoutDifference]:
        """The changes that need confirmation."""
        return [
            CheckoutDifference(escape_control_chars(text), stops_script=text in self._plan.blockers)
            for text in (*self._plan.warnings, *self._plan.blockers)
        ]

    @property
    def has_uploads(self) -> bool:
        return any(delivery.needs_upload for delivery in self._plan.deliveries)

    def _check_new_volumes(self) -> None:
        """Look for data on the nodes. Earlier releases kept no record of a stack's directories after `shoal down`."""
        for start in range(0, len(self._plan.new_volumes), _DIRECTORIES_PER_REQUEST):
            sources = self._plan.new_volumes[start : start + _DIRECTORIES_PER_REQUEST]
            try:
                nodes: dict[str, list[str]] = self._client.get(
                    _FIND_DIRECTORIES_PATH, directory=[source.location for source in sources]
                )
            except ApiError as error:
                if error.status == 403:  # a deploy user, who cannot mount a node's directory
                    return
                raise
            for source in sources:
                check_not_on_nodes(source, [*map(escape_control_chars, nodes.get(source.location, ()))])

    def _check(self, request: dict[str, Any]) -> FileCheckJson:
        origin = self._node.fetch_stack_summary(self._stack).get("Origin")
        if origin and origin.get("Directory") != self._directory:
            request = {**request, "IsOtherDirectory": True}
        try:
            response: FileCheckJson = self._client.post_compressed(f"{self._files_path}/check", request)
        except ApiError:
            if USAGE_FIELD in request:
                return {}  # the usage is unknown
            raise
        return response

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
            response = upload.post(FILES_FROM_CONTENT_PATH, query)
            if response is None:  # 0.2.0
                archive = show_progress(stream_tar(tree.entries, tree.read), 0)
                response = self._client.stream(
                    "POST", self._files_path, query=query, body=archive, content_type="application/x-tar"
                )
        response.close()
        if delivery.combination:
            self._client.stream("POST", f"{self._files_path}/combine", query=delivery.combination).close()

    def add_to_plan(self, plan: Plan) -> Plan:
        """Add a step for each path whose files change, and the notes."""
        steps = [_plan_step(delivery) for delivery in self._plan.deliveries if delivery.is_changed]
        return {**plan, "Steps": [*steps, *plan["Steps"]], "Notes": [*(plan.get("Notes") or ()), *self.notes]}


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
