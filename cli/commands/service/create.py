"""`shoal service create`."""

from __future__ import annotations

from cli.flags import grammar
from cli.flags.field import field
from cli.flags.grammar import command, words
from cli.flags.shared import detach_option, silent_option
from cli.service import collections, scalars
from cli.service.pinning import account_headers, pin
from cli.service.references import resolve
from cli.service.releases import check_daemon
from cli.service.spec import MODES, new_spec
from cli.service.watch import converge
from cli.session import Session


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
@grammar.option("--env-file", multiple=True, metavar="FILE", help="File of environment variables")
@grammar.option("--mode", type=grammar.Choice(MODES), help="Service mode (default replicated)")
@field("Name", "--name", help="Name of the service")
@grammar.option("--no-resolve-image", is_flag=True, help="Do not ask the registry for the image's digest")
@silent_option
@grammar.option("--with-registry-auth", is_flag=True, help="Send your registry account to the service's nodes")
@scalars.options
@collections.create_options
@grammar.argument("image", metavar="IMAGE")
@words()
@grammar.pass_session
def create(
    session: Session, /, detach: bool, quiet: bool, no_resolve_image: bool, with_registry_auth: bool, **_: object
) -> None:
    spec = new_spec(grammar.current())
    check_daemon(session.client, spec)
    resolve(session.client, spec)
    if not no_resolve_image:
        pin(session.client, spec)
    headers = account_headers(spec) if with_registry_auth else {}
    created = session.client.post("/services/create", spec, headers)
    for warning in created.get("Warnings") or []:
        grammar.echo(f"WARNING: {warning}", err=True)
    print(created["ID"], flush=True)
    converge(session.client, created["ID"], detach=detach, quiet=quiet)
