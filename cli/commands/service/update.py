"""Implements `shoal service update`, and the update request that `scale` and `rollback` share."""

from __future__ import annotations

from typing import Any

import click

from cli.api.client import DaemonClient
from cli.api.urls import object_path
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.field import request_field_option
from cli.flags.shared import detach_option, no_progress_option
from cli.flags.typed import read_options
from cli.names.arguments import name_argument
from cli.names.project_services import fetch_service
from cli.service import collections, scalars
from cli.service.collections import get_dotted_path
from cli.service.pinning import pin_image_digest, service_registry_auth_headers
from cli.service.references import resolve_network_id, resolve_spec_references
from cli.service.scalars import CONTAINER_SPEC, split_shell_command
from cli.service.spec import ServiceFlags, apply_update_options
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from common.compose.names import DEFAULT_RESTART_LABEL


@click.command(
    cls=ShoalCommand,
    usage="SERVICE",
    examples=[
        "shoal service update --image web:1.3 --update-parallelism 2 web",
        "shoal service update --env-add MODE=fast web",
    ],
)
@request_field_option(
    f"{CONTAINER_SPEC}.Args", "--args", callback=split_shell_command, help="Service command arguments"
)
@click.option("--cap-add", multiple=True, help="Add a Linux capability, or undo --cap-drop")
@click.option("--cap-drop", multiple=True, help="Drop a Linux capability, or undo --cap-add")
@detach_option
@click.option("--force", is_flag=True, help="Replace the tasks even if nothing changed")
@request_field_option(f"{CONTAINER_SPEC}.Image", "--image", help="Service image")
@click.option("--no-resolve-image", is_flag=True, help="Do not query the registry to resolve the image digest")
@no_progress_option
@click.option("--rollback", is_flag=True, help="Roll back to the previous specification")
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the service's nodes")
@scalars.options
@collections.update_options
@name_argument("SERVICE")
@click.pass_obj
def update(
    session: CliSession, /, detach: bool, quiet: bool, rollback: bool, with_registry_auth: bool, name: str, **_: object
) -> None:
    announce_remote_target(session, "Service", name)
    client = session.client
    service = fetch_service(client, name)
    spec = service["Spec"] if rollback else _build_updated_spec(client, service["Spec"])
    service_id = update_service(client, service, spec, rollback=rollback, with_registry_auth=with_registry_auth)
    print(name, flush=True)
    wait_for_service(client, service_id, detach=detach, quiet=quiet, rollback=rollback)


def _build_updated_spec(client: DaemonClient, old: dict[str, Any]) -> dict[str, Any]:
    ctx = click.get_current_context()
    names = ctx.params["network_rm"]
    if names:
        ctx.params["network_rm"] = (*names, *(resolve_network_id(client, network) for network in names))
    added = [item for items in ctx.params["network_add"] for item in items]
    if added and get_dotted_path(old, "TaskTemplate.Networks"):
        for network in added:
            network["Target"] = resolve_network_id(client, network["Target"])
    spec = apply_update_options(old, ctx)
    if ctx.params["restart_condition"]:  # the policy is declared now, even if it equals the stored one
        spec.get("Labels", {}).pop(DEFAULT_RESTART_LABEL, None)
    resolve_spec_references(client, spec)
    flags = read_options(ServiceFlags, ctx.params)
    if flags.image and not flags.no_resolve_image:
        pin_image_digest(client, spec)
    return spec


def update_service(
    client: DaemonClient,
    found: dict[str, Any],
    spec: dict[str, Any],
    *,
    rollback: bool = False,
    with_registry_auth: bool = False,
) -> str:
    """Replace a service's spec and return its ID. The request fails if the service has changed since it was read."""
    response = client.post(
        object_path("services", found["ID"], "update"),
        spec,
        service_registry_auth_headers(spec) if with_registry_auth else {},
        version=found["Version"]["Index"],
        rollback="previous" if rollback else None,
    )
    for warning in (response or {}).get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)
    return str(found["ID"])
