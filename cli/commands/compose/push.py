"""Implements `shoal compose push`, which publishes a service's build under the names in the compose file."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import click

from cli.api.errors import CliError
from cli.api.urls import image_api_path
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.credentials import image_auth_headers
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import no_progress_option
from cli.names.arguments import names_argument
from cli.pull import pull_image
from cli.session import CliSession
from cli.show.progress import print_progress_messages
from cli.stack.build.config import plan_builds
from cli.stack.build.images import (
    find_tagged_build,
    gets_compose_tags,
    has_local_image,
    pin_image,
    target_image_name,
)
from cli.stack.build.inputs import BuildInputs
from cli.stack.build.records import BuildRecords
from cli.stack.checkout.shared_images import built_image_name
from cli.stack.current import load_current_project
from cli.stack.deployed.deployed_images import Image, fetch_revisions
from cli.stack.deployed.node import DeployTargetNode
from common.compose.errors import ComposeError
from common.notation.references import split_image_reference
from common.notation.times import timestamp_seconds
from common.text.image_reference import parse_reference


@click.command(cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal compose build && shoal compose push"])
@click.option("--ignore-push-failures", is_flag=True, help="Continue if an image cannot be pushed")
@click.option("--include-deps", is_flag=True, help="Also push the images of the services that these depend on")
@no_progress_option
@names_argument("SERVICE", required=False)
@click.pass_obj
def push(
    session: CliSession, ignore_push_failures: bool, include_deps: bool, quiet: bool, names: tuple[str, ...]
) -> None:
    """Pushes your latest build of each service that has both `build` and `image`, under that name and its `build.tags`."""
    project = load_current_project(session, names)
    project = project if include_deps else project._replace(only=project.options.services)
    check_single_platforms(project)
    node = DeployTargetNode(session.client)
    inputs = BuildInputs(project, plan_builds(project))
    records = BuildRecords(node, project, inputs, fetch_revisions(node.client, project.name))

    built = {}
    for name in _list_publishable(project):
        with _tolerating_failure(ignore_push_failures):
            built[name] = _find_own_build(node, project, records, name)
    push_builds(node, project, built, quiet=quiet, ignore_failures=ignore_push_failures)


def check_single_platforms(project: ComposeProject) -> None:
    """Raise CliError instead of publishing one platform under a name whose users expect several."""
    builds = plan_builds(project)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, project.compose):
        for name in _list_publishable(project):
            if len(builds[name].platforms) > 1:
                problem = "multi-platform builds are not supported: specify one platform to push the image"
                raise ComposeError(f"services.{name}.build.platforms", problem)


def _list_publishable(project: ComposeProject) -> list[str]:
    services = project.compose["services"]
    return [name for name in project.only or services if services[name].get("build") and services[name].get("image")]


def _find_own_build(node: DeployTargetNode, project: ComposeProject, records: BuildRecords, name: str) -> Image:
    """Raise CliError instead of returning an image that another checkout has built from other files."""
    published = built_image_name(project, name)
    if gets_compose_tags(node, project) and has_local_image(node, published):
        return published, ""  # `shoal build -t` and `shoal tag` also set it

    target = target_image_name(node, project, name)
    builds = records.find(name)
    image = find_tagged_build(node, target) if builds is None else builds.own
    if builds and not image and records.has_deployed_inputs(name):
        deployed = records.find_deployed_under_tag(name)
        image = deployed if deployed and deployed[0] == target else None
    if image is None:
        raise CliError(f"service {name} has no build of this checkout to push: run `shoal compose build --push {name}`")
    if _is_superseded(node, image, published):
        echo(
            f"WARNING: pushing your build of service {name}, although the node's image {published} is newer: "
            f"to publish that image instead, run `shoal push {published}`",
            err=True,
        )
    return image


def _is_superseded(node: DeployTargetNode, build: Image, published: str) -> bool:
    """Return whether the node's tag names an image that was created after the build. A server does not record whose it is."""
    if not has_local_image(node, published):
        return False
    tagged = node.client.get(image_api_path(published, "json"))
    built = node.client.get(image_api_path(_ensure_local(node, build, quiet=True), "json"))
    times = (built.get("Created"), built["Metadata"]["LastTagTime"])  # a cached build keeps its creation time
    return timestamp_seconds(tagged.get("Created")) > max(map(timestamp_seconds, times))


def _ensure_local(node: DeployTargetNode, image: Image, *, quiet: bool) -> str:
    """Return the image's reference on the node, after pulling it if another manager has built it."""
    reference = pin_image(*image)
    can_pull = not node.confines_images
    if can_pull and not has_local_image(node, reference):
        pull_image(node.client, *split_image_reference(reference), quiet=quiet)
    return reference


def push_builds(
    node: DeployTargetNode,
    project: ComposeProject,
    built: Mapping[str, Image],
    *,
    quiet: bool,
    ignore_failures: bool = False,
) -> None:
    """Push the images in `built` of the selected services that have an `image`. Raises CliError."""
    if project.compose.preview_group:
        echo(
            f"WARNING: nothing was pushed: the builds of preview {project.name} stay in its own repositories", err=True
        )
        return

    publishable = _list_publishable(project)
    if not publishable:
        echo("WARNING: nothing to push: no selected service has both `build` and `image`", err=True)

    builds = plan_builds(project)
    for name in filter(built.__contains__, publishable):
        for published in (built_image_name(project, name), *builds[name].query["t"]):
            with _tolerating_failure(ignore_failures):
                _push_as(node, built[name], published, quiet=quiet)


def _push_as(node: DeployTargetNode, image: Image, published: str, *, quiet: bool) -> None:
    """Leave the node's tag alone, because tasks with `pull_policy: missing` run the image that it names."""
    if not node.accepts_push_source:
        raise CliError(f"cannot push {published}: `compose push` requires a Shoal daemon")

    source = _ensure_local(node, image, quiet=quiet)
    reference = parse_reference(published).with_default_tag()
    repository, tag = split_image_reference(str(reference))
    # The node can delete its copy like any other build, but the built-in registry must keep what a user has pushed.
    query = {"tag": tag, "source": source, "collectible": reference.domain != node.registry}
    path = image_api_path(repository, "push")
    with node.client.stream("POST", path, query=query, headers=image_auth_headers(repository)) as response:
        print_progress_messages(response.iter_json(), quiet=quiet)


@contextmanager
def _tolerating_failure(is_tolerated: bool) -> Iterator[None]:
    try:
        yield
    except CliError as error:
        if not is_tolerated:
            raise
        echo(f"WARNING: {error.message}", err=True)
