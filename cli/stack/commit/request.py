"""Builds and sends a deployment request. The receiving daemon resolves image digests with this user's registry credentials."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from cli.api.errors import ApiError
from cli.api.urls import stack_api_path, with_query
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, raise_compose_errors, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.credentials import stack_auth_headers
from cli.stack.checkout.checkout import Checkout
from cli.stack.checkout.origin import describe_origin
from cli.stack.checkout.shared_images import find_image_building_services, with_built_image_mounts
from cli.stack.checkout.sources import mark_untracked_secrets, with_sources
from cli.stack.checkout.user import deploying_user
from cli.stack.checks.outside_paths import describe_checked_paths
from cli.stack.commit.plan import read_deploy_error
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.deployed.stack import DeployedStack
from common.compose.errors import ComposeError
from common.compose.images import FOLLOW_ALL, KEEP_FOR_DATA, UNBUILT_DIGEST
from common.compose.names import Sections
from common.composefile.contents import Contents, read_secrets_and_configs
from common.composefile.normalize import legacy_normalized_services, normalize_project
from common.composefile.templates import build_variable_templates

if TYPE_CHECKING:
    from common.projectfiles.mounts import ProjectPathPlan
    from common.responses.plans import ComposeErrorJson, Plan

DeploymentBody = dict[str, Any]  # JSON form of a Deployment


def build_deployment(checkout: Checkout, stack: DeployedStack, built: Mapping[str, tuple[str, str]]) -> DeploymentBody:
    """Build the request body. `built` holds (image, digest) for the services whose images were built here. Raises CliError."""
    project = checkout.project
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        local_node = stack.local_node
        sections = normalize_project(project.compose, local_node)
        files = read_secrets_and_configs(project.compose, project.only)
    selected = project.only or sections["services"]
    shared = {
        name: built[builder] for name, builder in find_image_building_services(project).items() if builder in built
    }
    built = {**shared, **built}

    def prepare_services(services: Mapping[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
        services = with_built_image_mounts(project, services, built)
        return {
            name: _prepare_service(service, built.get(name) if name in selected else (service.get("image") or name, ""))
            for name, service in services.items()
        }

    images = {name: _pin_image(stack, name, digest) for name, (_, digest) in built.items()}
    legacy = prepare_services(legacy_normalized_services(project.compose, sections, local_node))
    with_paths = stack.path_plan.project if stack.path_plan else sections
    prepared = {**with_paths, "services": prepare_services(with_paths["services"])}
    templates = mark_untracked_secrets(checkout, build_variable_templates(project.compose))
    origin: DeploymentBody = {
        "Files": checkout.command_files,
        "MovedTags": FOLLOW_ALL if project.pulls_always else KEEP_FOR_DATA,
        "OwnTags": _list_buildable_services(project),
        "Dependencies": [name for name in selected if name not in project.options.services],
        "ImportChoice": project.import_choice,
        "Origin": describe_origin(project),
        "Templates": with_sources(checkout, sections, templates),
    }
    if project.options.services:
        origin["AlwaysEnabled"] = [key for key, each in project.compose["services"].items() if not each.get("profiles")]
    if checked_paths := describe_checked_paths(project, stack):
        origin["CheckedPaths"] = checked_paths
    if project.remove_orphans:
        origin["RemoveOrphans"] = True
    only = [*(stack.sent_project or project).only]
    inactive = [*project.inactive]
    return encode_deployment(prepared, files, Images=images, Only=only, Before=legacy, Inactive=inactive, **origin)


def _list_buildable_services(project: ComposeProject) -> list[str]:
    builders = {name for name, service in project.compose["services"].items() if service.get("build")}
    return sorted({*builders, *find_image_building_services(project)})


def _pin_image(stack: DeployedStack, name: str, digest: str) -> dict[str, Any]:
    """The daemon adds the platforms of an image that exists."""
    if digest != UNBUILT_DIGEST or name not in stack.planned_platforms:
        return {"Digest": digest}
    system, _, architecture = stack.planned_platforms[name].partition("/")
    return {"Digest": digest, "Platforms": [{"OS": system, "Architecture": architecture}]}


def _prepare_service(service: dict[str, Any], built: tuple[str, str] | None) -> dict[str, Any]:
    """Drop the keys that the client handles, and substitute the built image."""
    stripped = {key: value for key, value in service.items() if key not in ("build", "develop", "profiles")}
    return stripped | ({"image": built[0]} if built else {})


def encode_deployment(project: Sections, files: Contents, **extra: Any) -> DeploymentBody:
    """Encode a project and its files as a request body, with the extra fields in `extra`.

    The daemon resolves digests and credentials for services that are not listed in Images and Accounts.
    """
    contents = {
        f"{section}.{name}": base64.b64encode(data).decode()
        for section, entries in files.items()
        for name, data in entries.items()
    }
    return {"Project": project, "Contents": contents, **extra}


def add_user_and_registry_auth(body: DeploymentBody) -> tuple[DeploymentBody, dict[str, str]]:
    """Return the deployment body with the user's name added, and the headers with the user's registry credentials."""
    services = (body.get("Project") or {}).get("services") or {}
    images = [str(service.get("image") or "") for service in services.values()]
    return {**body, "By": deploying_user()}, stack_auth_headers(images)


def send_deployment(
    node: DeployTargetNode,
    project: ComposeProject,
    body: DeploymentBody,
    paths: ProjectPathPlan | None,
    *,
    dry_run: bool = False,
    exit_code: int = EXIT_INVALID_COMPOSE,
    one_off: Mapping[str, bool | str] | None = None,
) -> Plan:
    """Send the files of `paths` and the deployment, and return the plan. Raises CliError that lists every error with its line.

    With `one_off`, the options of a one-off command, the selected service runs once as a temporary job instead.
    """
    post = partial(_post_deployment, node, project, body, exit_code=exit_code, one_off=one_off)
    if paths is None:
        return post(dry_run=dry_run)
    from cli.stack.commit.project_files import ProjectFileSender  # importing it is slow

    files = ProjectFileSender(node.client, project.name, paths)
    if files.has_uploads and not dry_run:
        post(dry_run=True)  # an upload can take long, so report errors in the file first
        files.upload()
    return files.add_to_plan(post(dry_run=dry_run))


def validate_project(node: DeployTargetNode, project: ComposeProject, images: Mapping[str, tuple[str, str]]) -> Plan:
    """Return the plan, with the facts about base images. Raises CliError if the managers would reject the project."""
    checkout = Checkout(project)
    stack = DeployedStack(node, checkout)
    body = {**build_deployment(checkout, stack, images), "DescribesBases": True}
    return send_deployment(node, project, body, stack.path_plan, dry_run=True)


def _post_deployment(
    node: DeployTargetNode,
    project: ComposeProject,
    body: DeploymentBody,
    *,
    dry_run: bool,
    exit_code: int,
    one_off: Mapping[str, bool | str] | None,
) -> Plan:
    body, headers = add_user_and_registry_auth(body)
    path = stack_api_path(project.name, "" if one_off is None else "run")
    try:
        plan: Plan = node.client.post(
            with_query(path, {"dry-run": 1 if dry_run else None, **(one_off or {})}), body, headers
        )
    except ApiError as error:
        errors = read_deploy_error(error).get("Faults")
        if not errors:
            raise
        raise_compose_errors([_parse_compose_error(entry) for entry in errors], project.compose, exit_code, error.code)
        raise
    return plan


def with_notes(plan: Plan, notes: list[str]) -> Plan:
    return {**plan, "Notes": [*(plan.get("Notes") or ()), *notes]} if notes else plan


def _parse_compose_error(entry: ComposeErrorJson) -> ComposeError:
    path, _, message = entry["Message"].partition(": ")
    return ComposeError(path, message, at=entry["Where"])
