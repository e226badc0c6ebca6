"""Implements `shoal service scale`."""

from __future__ import annotations

import click

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.commands.service.update import update_service
from cli.flags.command import ShoalCommand
from cli.names.arguments import names_argument
from cli.names.project_services import fetch_service
from cli.service.spec import set_replicas as set_scale
from cli.service.watch import wait_for_service
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target


@click.command(
    cls=ShoalCommand,
    usage="SERVICE=REPLICAS [SERVICE=REPLICAS...]",
    examples=["shoal service scale web=5", "shoal service scale web=5 api=2"],
)
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the services to converge")
@names_argument("SERVICE=REPLICAS")
@click.pass_obj
def scale(session: CliSession, detach: bool, names: tuple[str, ...]) -> None:
    targets = dict(map(parse_scale, names))
    announce_remote_target(session, "Service", *targets)
    scale_services(session.client, targets, detach=detach)


def scale_services(
    client: DaemonClient, targets: dict[str, int], *, detach: bool, awaits_removals: bool = False
) -> None:
    """Set each service's number of replicas. Raises CliError for those that failed, after scaling the others."""
    errors, scaled = [], []
    for name, replicas in targets.items():
        try:
            scaled.append(_scale_service(client, name, replicas))
            print(f"{name} scaled to {replicas}", flush=True)
        except (ApiError, ValueError) as error:
            errors.append(f"{name}: {error}")
    for service_id in scaled:
        wait_for_service(client, service_id, detach=detach, awaits_removals=awaits_removals)
    if errors:
        raise CliError("\n".join(errors))


def parse_scale(text: str) -> tuple[str, int]:
    name, _, count = text.partition("=")
    if not name or not count.isdigit():
        raise click.UsageError(f"invalid scale specifier {text!r}: expected SERVICE=REPLICAS")
    return name, int(count)


def _scale_service(client: DaemonClient, name: str, replicas: int) -> str:
    service = fetch_service(client, name)
    set_scale(service["Spec"], replicas)
    return update_service(client, service, service["Spec"])
