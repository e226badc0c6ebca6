"""Implements `shoal compose build` and `pull`."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.build.ssh_agents import parse_ssh_agent
from cli.commands.compose.group import progress_option, set_progress_mode
from cli.commands.compose.push import check_single_platforms, push_builds
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import no_progress_option
from cli.flags.types import OptionValueType
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.config import parse_ssh_setting, plan_builds
from cli.stack.build.images import build_project_images, gets_compose_tags, pin_image, tag_image
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.pull import pull_services
from cli.stack.build.records import record_builds
from cli.stack.checkout.shared_images import built_image_name
from cli.stack.current import load_current_project
from cli.stack.deployed.deployed_images import Image
from cli.stack.deployed.node import DeployTargetNode
from common.compose.keys import require_compose_map
from common.compose.values import as_key_value_map


def _parse_agent(text: str) -> tuple[str, str | None]:
    """Return an entry of `build.ssh`. Raises ValueError."""
    id, paths = parse_ssh_agent(text)
    if len(paths) > 1:
        raise ValueError(f"SSH agent {id} has several paths: name one socket or key")
    return id, os.path.abspath(os.path.expanduser(paths[0])) if paths else None


@click.command(
    cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose build", "shoal compose build --no-cache web"]
)
@click.option("--build-arg", multiple=True, metavar="NAME[=VALUE]", help="Set a build argument")
@click.option(
    "--force-rm", is_flag=True, expose_value=False, help="Accepted for compatibility: builds leave no containers"
)
@click.option("--no-cache", is_flag=True, help="Do not use the build cache")
@click.option(
    "--parallel", is_flag=True, expose_value=False, help="Accepted for compatibility: Shoal schedules the builds"
)
@progress_option
@click.option("--pull", is_flag=True, help="Always check for newer base images")
@click.option("--push", is_flag=True, help="Also publish the images, like `shoal compose push`")
@no_progress_option
@click.option(
    "--ssh",
    "agents",
    multiple=True,
    type=OptionValueType("agent", _parse_agent),
    help="SSH agent socket or key for RUN --mount=type=ssh: default or ID=PATH",
)
@click.option("--with-dependencies", is_flag=True, help="Also build the services that these depend on")
@names_argument("SERVICE", required=False)
@click.pass_obj
def build(
    session: CliSession,
    build_arg: tuple[str, ...],
    no_cache: bool,
    progress: str | None,
    pull: bool,
    push: bool,
    quiet: bool,
    agents: tuple[tuple[str, str | None], ...],
    with_dependencies: bool,
    names: tuple[str, ...],
) -> None:
    """Pushes the images to the cluster's registry, for `shoal up --no-build`. Running services do not change."""
    set_progress_mode(progress)
    project = load_current_project(session, names)
    project = project if with_dependencies else project._replace(only=project.options.services)
    args = {name: value if equals else None for name, equals, value in (text.partition("=") for text in build_arg)}
    if push:
        check_single_platforms(project)
    built = build_services(session, project, args, no_cache=no_cache, pull=pull, quiet=quiet, agents=dict(agents))
    if push:
        push_builds(DeployTargetNode(session.client), project, built, quiet=quiet)


def build_services(
    session: CliSession,
    project: ComposeProject,
    args: Mapping[str, Any],
    *,
    no_cache: bool,
    pull: bool,
    quiet: bool,
    agents: Mapping[str, str | None] | None = None,
) -> dict[str, Image]:
    """Build and return the selected services' images. The arguments and SSH agents override those in the `build` sections."""
    flags = {key: True for key, is_set in (("no_cache", no_cache), ("pull", pull)) if is_set}
    services = dict(project.compose["services"])
    for name, service in services.items():
        if section := service.get("build"):
            where = f"services.{name}.build"
            with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
                section = {"context": section} if isinstance(section, str) else require_compose_map(section, where)
                merged = {**as_key_value_map(section.get("args"), f"{where}.args"), **args}
                ssh = {**parse_ssh_setting(section.get("ssh"), f"{where}.ssh"), **(agents or {})}
            services[name] = {**service, "build": {**section, **flags, "args": merged, "ssh": ssh}}
    overridden = project._replace(compose=project.compose.with_services(services))

    node = DeployTargetNode(session.client)
    inputs = BuildInputs(overridden, plan_builds(overridden))
    built = build_project_images(node, overridden, StatusLines(project.only or services, quiet=quiet), inputs)
    if not built:
        echo("WARNING: nothing to build: no selected service has a build section", err=True)
        return {}

    # Later commands have no --build-arg, so they compare the settings in the file.
    record_builds(node, project, inputs.with_builds(plan_builds(project)), built)
    if gets_compose_tags(node, project):
        _keep_named_images(node, project, built)
    return built


def _keep_named_images(node: DeployTargetNode, project: ComposeProject, built: Mapping[str, Image]) -> None:
    """Exempt them from collection, like the results of `shoal build`, because they may never be deployed."""
    for name, image in built.items():
        if project.compose["services"][name].get("image"):
            tag_image(node.client, pin_image(*image), built_image_name(project, name), collectible=False)


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose pull", "shoal compose pull db"])
@click.option("--ignore-buildable", is_flag=True, help="Skip the images that the project can build")
@click.option("--ignore-pull-failures", is_flag=True, help="Continue if an image cannot be pulled")
@click.option("--include-deps", is_flag=True, help="Also pull the images of the services that these depend on")
@click.option(
    "--parallel",
    "--no-parallel",
    is_flag=True,
    hidden=True,
    help="Accepted for compatibility: Compose ignores them too",
)
@click.option("--policy", type=click.Choice(("always", "missing")), help="Override the pull_policy of the services")
@no_progress_option
@names_argument("SERVICE", required=False)
@click.pass_obj
def pull(
    session: CliSession,
    /,
    ignore_buildable: bool,
    ignore_pull_failures: bool,
    include_deps: bool,
    policy: str | None,
    quiet: bool,
    names: Sequence[str],
    **_: object,
) -> None:
    """Pulls to the node that you are connected to. Other nodes pull an image when they start a task."""
    project = load_current_project(session, names)
    project = project if include_deps else project._replace(only=project.options.services)
    pull_services(
        session,
        project,
        quiet=quiet,
        ignore_buildable=ignore_buildable,
        ignore_failures=ignore_pull_failures,
        policy=policy,
    )
