"""A project for the managers, and what they answer. The daemon on the way finds its images' digests, with this user's accounts."""

from __future__ import annotations

import base64
import getpass
import os
from collections.abc import Mapping
from typing import Any

from cli.api.client import Client
from cli.api.errors import ApiError, CliError
from cli.api.urls import item
from cli.compose.find import Project
from cli.compose.refusal import INVALID, refuse, told
from cli.credentials import image_headers, stack_headers
from cli.service.pinning import meaning
from cli.stack.node import Node
from cli.stack.shared_images import find_image_builders
from common.compose.faults import Fault
from common.compose.names import NAMESPACE, Sections
from common.composefile.contents import Contents, contents
from common.composefile.normalize import as_before, normalized

PATH = "/shoal/v1/cluster/stacks"
Body = dict[str, Any]  # a Deployment


def stack_path(name: str, action: str = "") -> str:
    return "/shoal/v1/cluster" + item("stacks", name, action)


def user() -> str:
    """Who deploys, for the stack's history."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        name = "?"
    return f"{name}@{os.uname().nodename}"


def deployment(node: Node, project: Project, built: Mapping[str, tuple[str, str]]) -> Body:
    """The request's body. `built`: (image, digest) of the services whose images were made here. Raises CliError."""
    with told(INVALID, project.compose):
        sections = normalized(project.compose, node.here)
        files = contents(project.compose, project.only)
    meant = project.only or sections["services"]
    shared = {name: built[builder] for name, builder in find_image_builders(project).items() if builder in built}
    built = {**built, **shared}

    def sent(services: Mapping[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
        return {
            name: _as_sent(service, built.get(name) if name in meant else (service.get("image") or name, ""))
            for name, service in services.items()
        }

    images = {name: {"Digest": digest} for name, (_, digest) in built.items()}
    before = sent(as_before(project.compose, sections, node.here))
    project_sent = {**sections, "services": sent(sections["services"])}
    only, inactive = [*project.only], [*project.inactive]
    return body_of(project_sent, files, Images=images, Only=only, Before=before, Inactive=inactive)


def _as_sent(service: dict[str, Any], built: tuple[str, str] | None) -> dict[str, Any]:
    """Without what is done here."""
    sent = {key: value for key, value in service.items() if key not in ("build", "develop", "profiles")}
    return sent | ({"image": built[0]} if built else {})


def body_of(project: Sections, files: Contents, **more: Any) -> Body:
    """`more`: further fields. The daemon finds digests and accounts for services that Images and Accounts do not name."""
    held = {
        f"{section}.{name}": base64.b64encode(data).decode()
        for section, found in files.items()
        for name, data in found.items()
    }
    return {"Project": project, "Contents": held, **more}


def completed(node: Node, name: str, body: Body) -> tuple[Body, dict[str, str]]:
    """A deployment with what only this machine knows: its user, and headers with his accounts."""
    services = (body.get("Project") or {}).get("services") or {}
    images = {key: str(service.get("image") or "") for key, service in services.items()}
    if not node.asks_registries:
        body = _for_older(node.client, name, {"Images": {}, "Accounts": {}, "Only": [], **body}, images)
    return {**body, "By": user()}, stack_headers(images.values())


def _for_older(client: Client, name: str, body: Body, images: Mapping[str, str]) -> Body:
    """For a daemon of the last release, which asks no registries, and takes a stack without revisions only as a whole."""
    found = {key: meaning(client, image) for key, image in images.items() if key not in body["Images"] and image}
    accounts = {key: image_headers(image)["X-Registry-Auth"] for key, image in images.items()} | body["Accounts"]
    services = client.get("/services", filters={"label": [f"{NAMESPACE}={name}"]})
    others = {service["Spec"]["Name"] for service in services} - {f"{name}_{key}" for key in images}
    only = body["Only"] if others or len(body["Only"]) < len(images) else []
    return {**body, "Images": found | body["Images"], "Accounts": accounts, "Only": only}


def deploy(node: Node, project: Project, body: Body, *, dry_run: bool = False, exit_code: int = INVALID) -> Body:
    """The plan. Raises CliError with everything that is wrong, each with its line."""
    body, headers = completed(node, project.name, body)
    try:
        plan: Body = node.client.post(stack_path(project.name) + ("?dry-run=1" if dry_run else ""), body, headers)
    except ApiError as error:
        if error.status == 404:
            raise CliError(
                "this daemon knows no stacks: it is not Shoal's, or of an earlier release, to be upgraded first"
            ) from None
        faults = error.answer.get("Faults") if isinstance(error.answer, dict) else None
        if not faults:
            raise
        refuse([_fault(fault) for fault in faults], project.compose, exit_code)
        raise
    return plan


def _fault(told: dict[str, str]) -> Fault:
    place, _, sentence = told["Message"].partition(": ")
    return Fault(place, sentence, at=told["Where"])
