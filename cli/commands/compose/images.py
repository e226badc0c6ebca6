"""Implements `shoal compose build` and `pull`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click

from cli.api.errors import ApiError
from cli.commands.compose.group import progress_option, set_progress_mode
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import no_progress_option
from cli.names.arguments import names_argument
from cli.pull import pull_image
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.build.config import plan_builds
from cli.stack.build.images import build_project_images, has_local_image
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.records import record_builds
from cli.stack.checkout.shared_images import find_image_building_services
from cli.stack.current import load_current_project
from cli.stack.deployed.node import DeployTargetNode
from common.compose.keys import require_compose_map
from common.compose.values import as_key_value_map
from common.notation.references import split_image_reference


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
@no_progress_option
@click.option("--with-dependencies", is_flag=True, help="Also build the services that these depend on")
@names_argument("SERVICE", required=False)
@click.pass_obj
def build(
    session: CliSession,
    build_arg: tuple[str, ...],
    no_cache: bool,
    progress: str | None,
    pull: bool,
    quiet: bool,
    with_dependencies: bool,
    names: tuple[str, ...],
) -> None:
    """Pushes the images to the cluster's registry, for `shoal up --no-build`. Running services do not change."""
    set_progress_mode(progress)
    project = load_current_project(session, names)
    project = project if with_dependencies else project._replace(only=project.options.services)
    args = {name: value if equals else None for name, equals, value in (text.partition("=") for text in build_arg)}
    build_services(session, project, args, no_cache=no_cache, pull=pull, quiet=quiet)


def build_services(
    session: CliSession, project: ComposeProject, args: Mapping[str, Any], *, no_cache: bool, pull: bool, quiet: bool
) -> None:
    """Build the selected services' images. The arguments override those in the `build` sections."""
    flags = {key: True for key, is_set in (("no_cache", no_cache), ("pull", pull)) if is_set}
    services = dict(project.compose["services"])
    for name, service in services.items():
        if section := service.get("build"):
            where = f"services.{name}.build"
            with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
                section = {"context": section} if isinstance(section, str) else require_compose_map(section, where)
                merged = {**as_key_value_map(section.get("args"), f"{where}.args"), **args}
            services[name] = {**service, "build": {**section, **flags, "args": merged}}
    overridden = project._replace(compose=project.compose.with_services(services))

    node = DeployTargetNode(session.client)
    inputs = BuildInputs(overridden, plan_builds(overridden))
    built = build_project_images(node, overridden, StatusLines(project.only or services, quiet=quiet), inputs)
    if built:
        # Later commands have no --build-arg, so they compare the settings in the file.
        record_builds(node, project, inputs.with_builds(plan_builds(project)), built)
    else:
        echo("WARNING: nothing to build: no selected service has a build section", err=True)


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose pull", "shoal compose pull db"])
@click.option("--ignore-buildable", is_flag=True, help="Accepted for compatibility: built images are never pulled")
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
    pull_services(session, project, quiet=quiet, ignore_failures=ignore_pull_failures, policy=policy)


def pull_services(
    session: CliSession,
    project: ComposeProject,
    *,
    quiet: bool,
    ignore_failures: bool = False,
    policy: str | None = None,
) -> None:
    """Pull the selected services' images, except those that the project builds or that `pull_policy` excludes."""
    services, shared = project.compose["services"], find_image_building_services(project)
    selected = (services[name] for name in project.only or services if name not in shared)
    images = (s.get("image") for s in selected if not s.get("build") and (policy or s.get("pull_policy")) != "never")
    node = DeployTargetNode(session.client)
    for image in dict.fromkeys(map(str, filter(None, images))):
        if policy == "missing" and has_local_image(node, image):
            continue
        repository, tag = split_image_reference(image)
        try:
            pull_image(session.client, repository, tag or "latest", quiet=quiet)
        except ApiError as error:
            if not ignore_failures:
                raise
            echo(f"WARNING: cannot pull {image}: {error.reason}", err=True)
