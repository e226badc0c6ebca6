"""Implements `shoal down`."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from cli.api.errors import ApiError, CliError
from cli.compose.find import ProjectFiles, ProjectLoader
from cli.escape import echo
from cli.flags.command import ShoalCommand
from cli.flags.shared import stop_timeout_option
from cli.names.arguments import names_argument
from cli.session import CliSession
from cli.show.prompt import is_interactive
from cli.stack.checkout.variables import fetch_stored_variables, with_stored_files
from cli.stack.checks.finding import Finding
from cli.stack.confirm.announce import announce_target
from cli.stack.confirm.confirmation import Confirmation
from cli.stack.confirm.target import can_ask_about_target, check_removal_origin, confirm_remote_target
from cli.stack.current import create_selector, select_stack_services
from cli.stack.deployed.node import DeployTargetNode
from cli.stack.down.image_removal import list_project_images, remove_project_images
from cli.stack.down.teardown import list_removed_services, remove_stack, remove_with_dependents
from cli.stack.down.volume_scope import read_volume_scope, with_other_project
from cli.stack.options import project_options, project_options_from, remove_orphans_option
from common.compose.service_names import cluster_service_name
from common.composefile.pre_start import pre_start_job_names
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
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation")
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

    Succeeds if the stack does not exist. If you name services, they and their dependents are removed, and with -v the volumes that
    only the named services use. Services from unrelated compose files stay, and on a development node so do all orphans.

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
    scope = {} if remove_orphans else loader.directory_scope()
    kept = _confirm_files(session, loader, names, remove_orphans=remove_orphans, yes=yes)

    prompt = volumes and session.client.is_remote and is_interactive() and not yes
    _confirm_removal(session, loader, name, names, yes=yes, asks_about_volumes=prompt)
    volume_scope = read_volume_scope(session.client, loader, names, remove_orphans=remove_orphans) if volumes else None
    selector = create_selector(session, loader)

    if names:
        if selected := select_stack_services(session, options._replace(name=name), names, skip_undeployed=True):
            remove_with_dependents(
                session.client,
                name,
                selected,
                volumes=volumes,
                volume_scope=volume_scope,
                timeout=timeout,
                prompt=prompt,
                enabled=selector.list_selected_keys(),
                kept=kept | selector.list_strictly_independent_keys(names),
            )
        else:
            echo(f"Nothing to remove: stack {name} has not deployed {', '.join(names)}", err=True)
        return

    others = selector.other_project | kept
    images = list_project_images(session.client, options, only_unnamed=rmi == "local") if rmi else []
    try:
        remove_stack(
            session.client,
            name,
            volumes=volumes,
            scope=scope,
            timeout=timeout,
            prompt=prompt,
            volume_scope=with_other_project(volume_scope, name, others),
            project_services=_list_project_services(session, loader, files, remove_orphans=remove_orphans),
            selected=selector.list_selected_keys(remove_orphans=remove_orphans),
            inactive=selector.list_inactive_keys(remove_orphans=remove_orphans),
            other_services=() if remove_orphans else others,
        )
    except ApiError as error:
        if error.status != 404:
            raise
        _report_missing_stack(session, name, volumes=volumes)
    remove_project_images(session.client, name, images)


def _confirm_files(
    session: CliSession, loader: ProjectLoader, names: tuple[str, ...], *, remove_orphans: bool, yes: bool
) -> frozenset[str]:
    """Ask once about what the command's files do not show. Return the keys of the services to keep."""
    if not loader.has_files:
        return frozenset()
    scope = {} if remove_orphans else loader.directory_scope()
    declared = scope["services"].split(",") if scope else []
    findings = check_removal_origin(session.client, loader.find_name(), loader.find_files(), names or declared)
    if not remove_orphans:
        findings += _check_unread_files(session, loader, names)
    return Confirmation(yes=yes).confirm(findings)


def _check_unread_files(session: CliSession, loader: ProjectLoader, names: tuple[str, ...]) -> list[Finding]:
    selector = create_selector(session, loader)
    keys = selector.unread_declarations.keys()
    if not keys:
        return []
    if names:
        selector.check_named(names)
        return selector.check_removal(selector.list_dependent_keys(names))

    stack = loader.find_name()
    own = _list_project_services(session, loader, loader.find_files(), remove_orphans=False)
    removed = list_removed_services(session.client, stack, loader.directory_scope(), own, selector.other_project)
    return selector.check_removal(key for key in keys if cluster_service_name(stack, key) in removed)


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


def _list_project_services(
    session: CliSession, loader: ProjectLoader, files: ProjectFiles | None, *, remove_orphans: bool
) -> list[str] | None:
    """Return the keys of the services in all profiles, or None if orphans are removed too.

    The services of included files are missing if the project is invalid, so they stay.
    """
    if files is None or remove_orphans or not DeployTargetNode(session.client).is_development:
        return None

    keys = loader.read_service_names()
    with suppress(CliError, ShoalError):
        for key, service in loader.read_uninterpolated()["services"].items():
            keys |= {key, *pre_start_job_names(key, service)}
    return sorted(map(str, keys))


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
