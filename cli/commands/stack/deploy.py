"""Implements `shoal stack deploy` and `shoal stack config`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.committed_files import CommittedFileReader
from cli.compose.diagnostics import print_compose_warnings, reporting_compose_errors
from cli.compose.find import ComposeProject, ProjectFiles
from cli.compose.render import render_compose_sections
from cli.consent import yes_option
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import no_progress_option
from cli.service.pinning import warn_unpinned_image
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.arguments import stack_argument
from cli.stack.build.plan import ImagePlan
from cli.stack.checks.registry import DeployMode
from cli.stack.commit.commit import CommitOptions
from cli.stack.commit.plan import print_plan_notes
from cli.stack.commit.request import encode_deployment
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.current import load_current_project, require_current_project
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.pipeline import Deploy
from cli.stack.previews import fetch_variables_for_deploy, print_preview_summary
from cli.stack.watch.status import warn_about_unreachable_services
from common.compose.images import LOCAL_PULL_POLICIES
from common.compose.names import IMAGE_LABEL, STACK_LABEL, check_stack_name
from common.compose.service_names import cluster_service_name
from common.compose.variables import StoredVariables, VariableLayers, project_variables
from common.composefile.contents import read_secrets_and_configs
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.normalize import apply_profiles, normalize_project
from common.composefile.preview_variables import check_preview_variables, describe_ignored_variables
from common.composefile.project_variables import ProjectVariables
from common.composefile.reader import ProjectFileReader
from common.previews import parse_preview_name

if TYPE_CHECKING:
    from common.responses.plans import Plan

RESOLVE_IMAGE_MODES = ("always", "changed", "never")
Service = dict[str, Any]  # API representation
_ACTION_VERBS = {"create": "Creating", "remove": "Removing"}
_FILES_OPTION = click.option(
    "-c",
    "--compose-file",
    "files",
    multiple=True,
    metavar="FILE",
    help="Path to a compose file, or - for STDIN; repeatable or comma-separated",
)


@click.command(
    cls=ShoalCommand,
    usage="STACK",
    examples=[
        "shoal stack deploy -c compose.yml shop",
        "shoal stack deploy --prune --detach=false -c compose.yml shop",
    ],
)
@_FILES_OPTION
@click.option(
    "-d", "--detach", is_flag=True, default=True, help="Do not wait for the services to converge (default true)"
)
@click.option("--prune", is_flag=True, help="Remove services that are no longer in the file")
@no_progress_option
@click.option(
    "--resolve-image",
    type=click.Choice(RESOLVE_IMAGE_MODES),
    default=RESOLVE_IMAGE_MODES[0],
    help="When to query the registry to resolve image digests (default always)",
)
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes")
@yes_option
@stack_argument(required=True)
@click.pass_obj
def deploy(
    session: CliSession,
    files: tuple[str, ...],
    detach: bool,
    prune: bool,
    quiet: bool,
    resolve_image: str,
    with_registry_auth: bool,
    yes: bool,
    name: str,
) -> None:
    """All changes are applied in a single transaction."""
    client = session.client
    compose = _load_for_stack(client, name, files)
    with reporting_compose_errors(file=compose):
        check_stack_name(name)
        project, contents = normalize_project(compose), read_secrets_and_configs(compose)
    announce_remote_target(session, "Stack", name)
    images = {key: str(service.get("image") or "") for key, service in project["services"].items()}
    if resolve_image == "changed":
        deployed = {
            existing["Spec"]["Name"]: existing["Spec"]["Labels"].get(IMAGE_LABEL)
            for existing in _stack_services(client, name)
        }
        skip_resolve = [key for key, image in images.items() if deployed.get(cluster_service_name(name, key)) == image]
    else:
        skip_resolve = [*images] if resolve_image == "never" else []
    project_files = ProjectFiles.from_paths(compose.directory, _compose_paths(files))
    body = encode_deployment(
        project,
        contents,
        Images={key: {} for key in skip_resolve},
        Accounts={} if with_registry_auth else dict.fromkeys(images, ""),
        Only=[] if prune else [*images],
        KeepNetworks=True,
        Origin=project_files.as_origin(),
    )
    options = CommitOptions(body=body, exit_code=1)
    deployed_project = ComposeProject(name, compose, files=project_files, is_confirmed=yes)
    plan = Deploy(DeployTargetNode(client), deployed_project, ImagePlan(), options, mode=DeployMode.FILES).run()
    print_plan_notes(plan)
    changed = {step["Name"] for step in plan["Steps"] if step["Kind"] == "service" and step["Action"] != "keep"}
    services = _report_steps(plan, _stack_services(client, name))
    for service in services:
        container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
        expects_digest = resolve_image != "never" and container.get("PullPolicy") not in LOCAL_PULL_POLICIES
        if expects_digest and "@" not in container["Image"]:
            warn_unpinned_image(container["Image"])
        wait_for_service(client, service["ID"], detach=detach, quiet=quiet, changed=service["Spec"]["Name"] in changed)
    if not detach:
        warn_about_unreachable_services(client, name, [service["Spec"]["Name"] for service in services])
    print_preview_summary(client, deployed_project)


def _load_for_stack(client: DaemonClient, stack: str, files: tuple[str, ...]) -> MergedComposeFiles:
    """As in Docker, the variables come from the shell, unless the stack is a preview."""
    if parse_preview_name(stack):
        stored = fetch_variables_for_deploy(client, stack)
        if stored.preview_group:
            return _load_preview(stack, files, stored)
    return _apply_profiles(_load_compose(files))


@reporting_compose_errors()
def _load_preview(stack: str, files: tuple[str, ...], stored: StoredVariables) -> MergedComposeFiles:
    variables = ProjectVariables(VariableLayers(stored=project_variables(stored.values)), stored=stored)
    reader = CommittedFileReader(ProjectFileReader(), stored.preview_group)
    compose = _apply_profiles(print_compose_warnings(load_compose(_compose_paths(files), variables, reader=reader)))
    if built := [name for name, service in compose["services"].items() if service.get("build")]:
        raise CliError(
            f"a preview runs its own build of {', '.join(built)}, and `stack deploy` does not build: run `shoal up -p {stack}`"
        )
    for note in describe_ignored_variables(compose, stack, os.environ):
        echo(note, err=True)
    check_preview_variables(compose)
    return compose


def _apply_profiles(compose: MergedComposeFiles) -> MergedComposeFiles:
    with reporting_compose_errors(file=compose):
        compose, excluded = apply_profiles(compose, compose.env.get("COMPOSE_PROFILES", ""))
    for service in excluded:
        print(f"Skipping service {service}: none of its profiles is in COMPOSE_PROFILES", flush=True)
    return compose


def _stack_services(client: DaemonClient, stack: str) -> list[Service]:
    services: list[Service] = client.get("/services", filters={"label": [f"{STACK_LABEL}={stack}"]})
    return services


def _report_steps(plan: Plan, present: list[Service]) -> list[Service]:
    """Print the applied steps in Docker's wording, which scripts parse. Return the services that the file defines."""
    services, defined = {f"service {service['Spec']['Name']}": service for service in present}, []
    for step in plan["Steps"]:
        label = f"{step['Kind']} {step['Name']}"
        if step["Kind"] == "volume":
            continue
        if step["Action"] in _ACTION_VERBS:
            print(f"{_ACTION_VERBS[step['Action']]} {label}", flush=True)
        elif label in services:
            print(f"Updating {label} (id: {services[label]['ID']})", flush=True)
        if label in services and step["Action"] != "remove":
            defined.append(services[label])
    return defined


@click.command(cls=ShoalCommand)
@_FILES_OPTION
@click.option("--skip-interpolation", is_flag=True, help="Do not interpolate variables")
@click.pass_obj
def config(session: CliSession, files: tuple[str, ...], skip_interpolation: bool) -> None:
    """Without -c, shows the project in the current directory, as `shoal compose config` reads it."""
    if files or skip_interpolation:
        compose = _load_compose(files, variables=not skip_interpolation)
    else:
        require_current_project(session, "-c FILE")
        compose = load_current_project(session, offline=True).compose
    print(render_compose_sections(compose.sections, interpolated=not skip_interpolation), end="")


@reporting_compose_errors()
def _load_compose(files: tuple[str, ...], *, variables: bool = True) -> MergedComposeFiles:
    return print_compose_warnings(load_compose(_compose_paths(files), variables=variables))


def _compose_paths(files: tuple[str, ...]) -> list[str]:
    """Expand the -c options, each of which is a file or a comma-separated list of files."""
    if not files:
        raise click.UsageError("no compose file specified: pass -c FILE")
    return [path for value in files for path in ([value] if os.path.exists(value) else value.split(",")) if path]
