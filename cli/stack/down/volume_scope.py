"""Reads from a project's files which volumes `down -v` and `rm -v` are allowed to delete."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cli.api.client import DaemonClient
from cli.api.errors import CliError
from cli.compose.find import ComposeProject, ProjectLoader, with_dependencies
from cli.stack.checkout.variables import with_stored_variables
from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.names import StackContext, is_external_resource
from common.compose.service_names import cluster_service_name
from common.compose.values import as_str, parse_each
from common.errors import ShoalError
from common.volume_retention import VolumeScope


def read_volume_scope(
    client: DaemonClient, loader: ProjectLoader, names: Sequence[str] = (), *, remove_orphans: bool = False
) -> VolumeScope | None:
    """Return the scope for the services `names`, or for all enabled ones. It is None without files. Raises CliError."""
    if not loader.has_files:
        return None
    loader = with_stored_variables(client, loader).for_selection()
    try:
        project = loader.load()
        defined = _find_defined_keys(project, names)
        if defined.intersection(project.inactive):
            project = loader.with_services(sorted(defined)).load()
        selected = with_dependencies(project.compose, defined) if names else project.compose["services"]
        volumes = _list_mounted_volumes(project, selected)
    except (CliError, ShoalError) as error:
        raise CliError(
            f"{error}\nNothing was removed, because the files decide which volumes -v deletes. "
            f"To use the deployed stack instead, with all its profiles, pass `-p {loader.find_name()}` without -f"
        ) from None

    return VolumeScope(
        services=[cluster_service_name(project.name, key) for key in selected],
        inactive_services=[cluster_service_name(project.name, key) for key in project.inactive],
        volumes=volumes,
        removes_orphans=remove_orphans and not names,
    )


def _find_defined_keys(project: ComposeProject, names: Sequence[str]) -> set[str]:
    """Return the keys of the named services, except for orphans."""
    keys = (*project.compose["services"], *project.inactive)
    return {key for key in keys if key in names or cluster_service_name(project.name, key) in names}


def _list_mounted_volumes(project: ComposeProject, services: Iterable[str]) -> list[str]:
    """Return the full names of the project's own volumes that the services mount."""
    entries = {key: entry or {} for key, entry in project.compose["volumes"].items()}
    context = StackContext(project.name, {"volumes": entries})
    external = {context.resolve_name("volumes", key, "") for key in entries if is_external_resource(entries[key], "")}

    mounted = set()
    for key in services:
        where = f"services.{key}.volumes"
        for mount in parse_each(project.compose["services"][key].get("volumes"), where, expand_short_mount_syntax):
            if mount.get("type") == "volume" and mount.get("source"):
                mounted.add(context.resolve_name("volumes", as_str(mount["source"], where), where))
    return sorted(mounted - external)
