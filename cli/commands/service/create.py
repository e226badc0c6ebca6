"""Implements `shoal service create`."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import request_field_option
from cli.flags.grammar import command, trailing_args
from cli.flags.shared import detach_option, no_progress_option
from cli.service import collections, scalars
from cli.service.compat import check_daemon_features
from cli.service.pinning import pin_image_digest, service_registry_auth_headers
from cli.service.references import resolve_spec_references
from cli.service.spec import MODES, build_service_spec
from cli.service.watch import wait_for_service
from cli.session import CliSession


@command(
    usage="IMAGE [COMMAND] [ARG...]",
    interspersed=False,
    examples=[
        "shoal service create --name web --replicas 3 -p 8080:80 nginx",
        "shoal service create --name api --secret db-password --update-order start-first api:1.4",
        "shoal service create --name backup --schedule '0 3 * * *' --timezone Europe/Berlin backup:1",
        "shoal service create --with-registry-auth --name app registry.example.com/app:2",
    ],
)
@grammar.option("--cap-add", multiple=True, help="Add a Linux capability")
@grammar.option("--cap-drop", multiple=True, help="Drop a Linux capability")
@detach_option
@grammar.option("--env-file", multiple=True, metavar="FILE", help="Read environment variables from a file")
@grammar.option("--mode", type=grammar.ChoiceType(MODES), help="Service mode (default replicated)")
@request_field_option("Name", "--name", help="Service name")
@grammar.option("--no-resolve-image", is_flag=True, help="Do not query the registry to resolve the image digest")
@no_progress_option
@grammar.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the service's nodes")
@scalars.options
@collections.create_options
@grammar.argument("image", metavar="IMAGE")
@trailing_args()
@grammar.pass_session
def create(
    session: CliSession, /, detach: bool, quiet: bool, no_resolve_image: bool, with_registry_auth: bool, **_: object
) -> None:
    spec = build_service_spec(grammar.current_invocation())
    check_daemon_features(session.client, spec)
    resolve_spec_references(session.client, spec)
    if not no_resolve_image:
        pin_image_digest(session.client, spec)
    headers = service_registry_auth_headers(spec) if with_registry_auth else {}
    created = session.client.post("/services/create", spec, headers)
    for warning in created.get("Warnings") or []:
        grammar.echo(f"WARNING: {warning}", err=True)
    print(created["ID"], flush=True)
    wait_for_service(session.client, created["ID"], detach=detach, quiet=quiet)
