"""Implements `shoal service create`."""

from __future__ import annotations

import click

from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.field import request_field_option
from cli.flags.shared import detach_option, no_progress_option
from cli.names.arguments import complete_argument
from cli.service import collections, scalars
from cli.service.pinning import pin_image_digest, service_registry_auth_headers
from cli.service.references import resolve_spec_references
from cli.service.spec import MODES, build_service_spec
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(
    cls=ShoalCommand,
    usage="IMAGE [COMMAND] [ARG...]",
    interspersed=False,
    examples=[
        "shoal service create --name web --replicas 3 -p 8080:80 nginx",
        "shoal service create --name api --secret db-password --update-order start-first api:1.4",
        "shoal service create --name backup --schedule '0 3 * * *' --timezone Europe/Berlin backup:1",
        "shoal service create --with-registry-auth --name app registry.example.com/app:2",
    ],
)
@click.option("--cap-add", multiple=True, help="Add a Linux capability")
@click.option("--cap-drop", multiple=True, help="Drop a Linux capability")
@detach_option
@click.option("--env-file", multiple=True, metavar="FILE", help="Read environment variables from a file")
@click.option("--mode", type=click.Choice(MODES), help="Service mode (default replicated)")
@request_field_option("Name", "--name", help="Service name")
@click.option("--no-resolve-image", is_flag=True, help="Do not query the registry to resolve the image digest")
@no_progress_option
@click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the service's nodes")
@scalars.options
@collections.create_options
@click.argument("image", metavar="IMAGE", shell_complete=complete_argument)
@click.argument("words", nargs=-1)
@click.pass_obj
def create(
    session: CliSession, /, detach: bool, quiet: bool, no_resolve_image: bool, with_registry_auth: bool, **_: object
) -> None:
    spec = build_service_spec(click.get_current_context())
    announce_remote_target(session, "Service", spec.get("Name") or "without a name")
    resolve_spec_references(session.client, spec)
    if not no_resolve_image:
        pin_image_digest(session.client, spec)
    headers = service_registry_auth_headers(spec) if with_registry_auth else {}
    created = session.client.post("/services/create", spec, headers)
    for warning in created.get("Warnings") or []:
        echo(f"WARNING: {warning}", err=True)
    print(created["ID"], flush=True)
    wait_for_service(session.client, created["ID"], detach=detach, quiet=quiet)
