"""Implements `shoal volume salvage`, which runs a service on a copy of its set-aside data."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import click

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.api.urls import object_path
from cli.commands.volume.manage import CLUSTER_VOLUMES_PATH
from cli.contexts import DEFAULT_CONTEXT
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.names.arguments import name_argument
from cli.names.containers import resolve_services, task_container_id
from cli.names.volumes import resolve_volume_name
from cli.run.session import ContainerAttachment, read_exit_code
from cli.session import CliSession
from cli.stack.confirm.announce import announce_remote_target
from cli.stack.run.one_off import exiting_on_sigterm, wait_for_one_off_task
from cli.terminal.attached import AttachOptions, relay_until_exit_or_detach

if TYPE_CHECKING:
    from common.responses.volumes import SalvageJobJson


@click.command(
    cls=ShoalCommand,
    usage="VOLUME",
    examples=["shoal volume salvage shop_data", "shoal volume salvage --to shop_data.before-2 --service db shop_data"],
)
@click.option("--to", default="", metavar="NAME", help="Set-aside volume to copy (default: that of the latest loss)")
@click.option("--on", default="", metavar="NODE", help="Node that has the set-aside volume")
@click.option("--service", default="", metavar="NAME", help="Service to start (default: the volume's only writer)")
@name_argument("VOLUME")
@click.pass_obj
def salvage(session: CliSession, name: str, to: str, on: str, service: str) -> None:
    """The service starts without a network, on the node that has the set-aside data, and runs until Ctrl-C.

    Meanwhile, use `shoal exec` or `shoal port-forward` in another terminal to export what you need. The copy is then removed.
    Neither the set-aside data nor the running service is changed.
    """
    announce_remote_target(session, "Volume", name)
    client = session.client
    name = resolve_volume_name(client, name)
    if service:
        service = resolve_services(client, service)[0]["Spec"]["Name"]

    body = {"To": to, "Node": on, "Service": service}
    with exiting_on_sigterm():
        job: SalvageJobJson = client.post(object_path(CLUSTER_VOLUMES_PATH, name, "salvage"), body)
        try:
            _run_job(session, job)
        except KeyboardInterrupt:
            echo(f"Removing the copy from {job['Node']}", err=True)
        finally:
            with suppress(CliError):  # the node and the managers remove it instead
                client.delete(object_path("services", job["Job"]))


def _run_job(session: CliSession, job: SalvageJobJson) -> None:
    """Print the service's output until an interrupt. Raises CliError if the service stops first."""
    client = session.client
    echo(f"Copying {', '.join(job['Copies'])} on {job['Node']}", err=True)
    if job["OtherMounts"]:
        echo(f"Not set aside, so read-only or without their data: {', '.join(job['OtherMounts'])}", err=True)
    container = task_container_id(wait_for_one_off_task(client, job["Job"], "starting"))

    streams = AttachOptions(stdin=False, tty=_has_tty(client, container))
    with (
        ContainerAttachment(client, container, streams).connect() as connection,
        client.stream("POST", object_path("containers", container, "claim")) as claim,
    ):
        wait_for_one_off_task(client, job["Job"], "running", "complete")
        _print_instructions(session, job)
        relay_until_exit_or_detach(connection, streams)
        code = read_exit_code(claim)
    raise CliError(f"the copy of {job['Service']} exited with status {code}: check its output above")


def _has_tty(client: DaemonClient, container: str) -> bool:
    return bool(client.get(object_path("containers", container, "json"))["Config"]["Tty"])


def _print_instructions(session: CliSession, job: SalvageJobJson) -> None:
    program = "shoal" if session.context_name == DEFAULT_CONTEXT else f"shoal --context {session.context_name}"
    echo(f"{job['Service']} is running on the copy, without a network. In another terminal, run:", err=True)
    echo(f"  {program} exec -it {job['Job']} sh", err=True)
    echo(f"  {program} port-forward {job['Job']} [LOCAL:]PORT", err=True)
    echo("Press Ctrl-C to stop it and remove the copy.", err=True)
