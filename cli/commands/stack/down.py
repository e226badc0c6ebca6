"""Implements `shoal down`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import ApiError, CliError
from cli.compose.find import ProjectLoader
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import stop_timeout_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.prompt import is_interactive
from cli.stack.checkout.variables import fetch_stored_variables, with_stored_files
from cli.stack.confirm.announce import announce_target
from cli.stack.confirm.takeover import confirm_takeover
from cli.stack.confirm.target import can_ask_about_target, confirm_remote_target
from cli.stack.current import create_selector, select_stack_services
from cli.stack.down.image_removal import list_project_images, remove_project_images
from cli.stack.down.teardown import remove_stack, remove_with_dependents
from cli.stack.down.volume_scope import read_volume_scope
from cli.stack.options import project_options, project_options_from, remove_orphans_option
from common.errors import ShoalError

if TYPE_CHECKING:
    from common.responses.volumes import ClusterVolumeJson


@click.command(
    cls=ShoalCommand, usage="[SERVICE...]", examples=["shoal down", "shoal down -v -p shop", "shoal down worker"]
)
@project_options
@click.option("-v", "--volumes", is_flag=True, help="Also remove the stack's volumes on all nodes")
@click.option(
    "--rmi",
    type=click.Choice(("local", "all")),
    help="Also remove images from this node: those built without an image name (local), or all",
)
@stop_timeout_option
@remove_orphans_option
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Do not ask, even if another repository has deployed the services",
)
@names_argument("SERVICE", required=False)
@click.pass_obj
def down(
    session: CliSession,
    /,
    volumes: bool,
    rmi: str | None,
    timeout: int | None,
    remove_orphans: bool,
    yes: bool,
    names: tuple[str, ...],
    **given: Any,
) -> None:
    """Removes the stack's services, and its networks, secrets and configs once nothing else uses them.

    Succeeds if the stack does not exist. If you name services, they are removed, and with -v the volumes that only they use. Their
    dependents are removed too if no compose file is read, as with -p without -f. Services of other compose files stay with what they
    depend on, and on a development node so do orphans.

    On a terminal, asks first if the node is remote and not for development, unless you pass --yes, --context or -H, or set
    SHOAL_HOST. -v asks before it deletes a remote cluster's volumes, unless you pass --yes.
    """
    if names and rmi:
        raise CliError("--rmi applies to the whole stack and cannot be combined with service names")
    options = project_options_from(session, given)
    loader = ProjectLoader(options).for_selection()
    name = loader.find_name(exit_code=1)
    if not options.name and not options.files:
        loader = with_stored_files(loader, fetch_stored_variables(session.client, name))
    files = loader.find_files() if loader.has_files else None
    announce_target(session, name, files)
    selector = create_selector(session, loader)
    selected = select_stack_services(session, options._replace(name=name), names, skip_undeployed=True) if names else []
    selector.check_named(selected)
    removed = (
        selected if names else select_stack_services(session, options._replace(name=name), (), skip_undeployed=True)
    )
    confirm_takeover(session.client, name, selector, removed, "remove", yes=yes)

    prompt = volumes and session.client.is_remote and is_interactive() and not yes
    _confirm_removal(session, loader, name, names, yes=yes, asks_about_volumes=prompt)
    volume_scope = read_volume_scope(session.client, loader, names, remove_orphans=remove_orphans) if volumes else None

    if names:
        if selected:
            remove_with_dependents(
                session.client,
                name,
                selected,
                volumes=volumes,
                volume_scope=volume_scope,
                timeout=timeout,
                prompt=prompt,
                selector=selector,
            )
        else:
            echo(f"Nothing to remove: stack {name} has not deployed {', '.join(names)}", err=True)
        return

    images = list_project_images(session.client, options, only_unnamed=rmi == "local") if rmi else []
    try:
        remove_stack(
            session.client,
            name,
            volumes=volumes,
            timeout=timeout,
            prompt=prompt,
            volume_scope=volume_scope,
            files=selector.files,
            selected=selector.list_selected_keys(),
            remove_orphans=remove_orphans,
        )
    except ApiError as error:
        if error.status != 404:
            raise
        _report_missing_stack(session, name, volumes=volumes)
    remove_project_images(session.client, name, images)


def _confirm_removal(
    session: CliSession,
    loader: ProjectLoader,
    stack: str,
    names: tuple[str, ...],
    *,
    yes: bool,
    asks_about_volumes: bool,
) -> None:
    if asks_about_volumes or not can_ask_about_target(session, yes=yes):
        return
    compose = None
    with suppress(CliError, ShoalError):  # missing or invalid files must not prevent a removal
        compose = loader.read_uninterpolated()
    subject = f"{', '.join(names)} of stack {stack}" if names else f"stack {stack}"
    confirm_remote_target(session, f"removes {subject}", compose, yes=yes)


def _report_missing_stack(session: CliSession, stack: str, *, volumes: bool) -> None:
    echo(f"Nothing to remove: stack {stack} does not exist", err=True)
    if volumes:
        _name_leftover_volumes(session, stack)


def _name_leftover_volumes(session: CliSession, stack: str) -> None:
    """List the unused volumes that are named after a removed stack. Without its record, nothing proves that it owned them."""
    with suppress(ApiError):
        volumes: list[ClusterVolumeJson] = session.client.get("/shoal/v1/cluster/volumes")
        unused = (each["Name"] for each in volumes if not each["Services"])
        if names := " ".join(name for name in unused if name.startswith(f"{stack}_")):
            echo(f"Volumes with its name remain. To delete them, run `shoal volume rm --cluster {names}`", err=True)
