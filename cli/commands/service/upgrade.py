"""Implements `shoal service upgrade`, which gives one service its newer image."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import CLUSTER_PATH, object_path
from cli.compose.find import EXIT_NO_COMPOSE_FILE, ProjectLoader
from cli.escape import echo, escape_controls_keep_newlines
from cli.flags.command import ShoalCommand
from cli.flags.shared import detach_option, no_progress_option
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.names.services import service_stack_name
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.show.status_area import StatusLines
from cli.stack.checkout.user import deploying_user
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.options import project_options, project_options_from

if TYPE_CHECKING:
    from common.responses.image_updates import RebuildEventJson, UpgradeJson, UpgradeResultJson


@click.command(cls=ShoalCommand, usage="SERVICE", examples=["shoal service upgrade shop_db"])
@detach_option
@no_progress_option
@project_options
@name_argument("SERVICE")
@click.pass_obj
def upgrade(session: CliSession, /, detach: bool, quiet: bool, name: str, **options: object) -> None:
    """Deploys the image that the service's tag has now, and changes nothing else.

    A service that runs a build is built again from its deployed code, on its current base images. Unless its stack follows a
    repository, run the command in the project's directory.
    """
    announce_remote_target(session, "Service", name)
    client = session.client
    service = fetch_service(client, name)
    path = CLUSTER_PATH + object_path("services", service["ID"], "upgrade")
    pending: UpgradeJson = client.get(path)

    digest = ""
    if pending["Source"] == "repository":
        digest = _rebuild_commit(client, service["ID"])
    elif pending["Source"] == "checkout":
        digest = _rebuild_checkout(session, service_stack_name(service), pending, options)

    body = {"Replaces": pending["Digest"], "Digest": digest, "By": deploying_user()}
    result: UpgradeResultJson = client.post(path, body)
    echo(result["Message"])
    if result["Changed"]:
        wait_for_service(client, service["ID"], detach=detach, quiet=quiet)


def _rebuild_commit(client: DaemonClient, service_id: str) -> str:
    digest = ""
    with client.stream("POST", CLUSTER_PATH + object_path("services", service_id, "rebuild")) as response:
        events: Iterator[RebuildEventJson] = response.iter_json()
        for event in events:
            sys.stderr.write(escape_controls_keep_newlines(event.get("Log", "")))
            if error := event.get("Error"):
                raise CliError(error)
            digest = event.get("Digest", digest)
    if not digest:
        raise CliError("the build stopped without a result, so nothing was changed: try again")
    return digest


def _rebuild_checkout(session: CliSession, stack: str, pending: UpgradeJson, options: dict[str, object]) -> str:
    from cli.stack.build.rebuild import rebuild_on_current_bases  # importing the build client is slow
    from cli.stack.deployed.node import DeployTargetNode
    from cli.stack.previews import fetch_variables_for_deploy

    key = pending["Key"]
    selection = project_options_from(session, {**options, "names": (key,)})
    if selection.name not in ("", stack):
        raise CliError(f"service {key} belongs to stack {stack}, not to {selection.name}: omit -p")
    loader = ProjectLoader(selection._replace(name=stack))
    try:
        project = loader.with_stored(fetch_variables_for_deploy(session.client, stack)).load()
    except CliError as error:
        if error.exit_code != EXIT_NO_COMPOSE_FILE:
            raise
        raise CliError(
            f"service {key} runs a build, so its upgrade needs the files of stack {stack}: "
            "run the command in the project's directory, or pass -f"
        ) from None
    return rebuild_on_current_bases(
        DeployTargetNode(session.client), project, StatusLines([key]), key, pending["Digest"]
    )
