"""Reads what a stack's revisions record about the images of its services."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError
from cli.api.urls import stack_api_path
from common.compose.images import code_input_key

if TYPE_CHECKING:
    from common.responses.stacks import RevisionJson, StackDetailJson

Image = tuple[str, str]  # name and digest; the digest is "" if the image is in no registry


class DeployedImage(NamedTuple):
    """Holds what a revision records about a service. Unknown values are empty."""

    name: str = ""
    digest: str = ""
    build_inputs: str = ""
    code: str = ""
    clean_commit: str = ""

    @property
    def pin(self) -> Image:
        return self.name, self.digest


def format_image(image: Image) -> str:
    name, digest = image
    return f"{name}@{digest}" if digest else name


def fetch_revisions(client: DaemonClient, stack: str) -> list[RevisionJson]:
    try:
        deployed: StackDetailJson = client.get(stack_api_path(stack))
        return deployed["Revisions"]
    except ApiError as error:
        if error.status not in (403, 404):  # the command's own request reports a stack of another user
            raise
        return []


def read_deployed_image(revision: RevisionJson, name: str) -> DeployedImage:
    service = revision.get("Project", {}).get("services", {}).get(name, {})
    pin = revision.get("Images", {}).get(name, {})
    inputs = revision.get("BuildInputs", {})
    code = inputs.get(code_input_key(name), "")
    source = revision.get("ServiceSources", {}).get(name, revision.get("Source"))
    commit = source["Commit"] if source and not source.get("Uncommitted") else ""
    return DeployedImage(service.get("image") or "", pin.get("Digest", ""), inputs.get(name, ""), code, commit)


def find_release_time(revisions: Sequence[RevisionJson], name: str) -> datetime | None:
    """Return when the service got its current image, or None if it is not deployed."""
    released_at = None
    for revision in reversed(revisions):
        image = read_deployed_image(revision, name)
        if not image.name or image.pin != read_deployed_image(revisions[-1], name).pin:
            break
        released_at = datetime.fromisoformat(revision["At"])
    return released_at
