"""Records after a deploy which files declare each service, which services are enabled, and which form a project."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from common.model import Deployment, Stack
from common.model.stack import FileSet
from manager.stacks.selection.coverage import complete_command_files, list_service_keys
from manager.stacks.selection.enabled_services import list_enabled_services, list_enabled_without_files
from manager.stacks.selection.file_sets import list_recorded_services, prune_file_sets, with_read_files
from manager.stacks.selection.projects import group_services
from manager.stacks.selection.sources import read_file_sets
from manager.state.vault import Vault
from manager.store.base import StoreView


def record_selection(
    planned: StoreView,
    before: Stack,
    revised: Stack,
    deployment: Deployment,
    others: Collection[str],
    vault: Vault,
    *,
    is_from_history: bool,
) -> Stack:
    """`deployment` has the whole project, even if it selects only some services. Its files do not cover the `others`."""
    deployed = revised.current_revision.project.get("services", {}).keys()
    sets = read_file_sets(before, vault)
    retained = {key for revision in revised.revisions for key in revision.project.get("services", {})}
    if is_from_history or deployment.origin is None:
        enabled = list_enabled_without_files(before, deployed)
        sets = _reinstate(sets, deployed - before.current_revision.project.get("services", {}).keys())
    else:
        own = list_enabled_services(planned, before, deployment) & deployed
        if deployment.files:
            if deployment.remove_orphans and not deployment.only:
                sets = [replace(each, is_replaced=True) for each in sets]
            sets = with_read_files(sets, complete_command_files(before, deployment.files), own)
        enabled = sorted(own | deployed & _list_still_enabled(before, sets, others))

    present = list_service_keys(planned, revised.spec.name)  # a one-off job can outlast its service's revisions
    sets = prune_file_sets(sets, retained | present, () if is_from_history else deployment.project["services"])
    remembered = _list_remembered(before, has_files=deployment.files is not None)
    grouped = deployed | (remembered & retained & list_recorded_services(sets))
    return replace(revised, file_sets=sets, enabled_services=enabled, projects=group_services(sets, grouped))


def _reinstate(sets: Sequence[FileSet], returned: set[str]) -> list[FileSet]:
    """Undo --remove-orphans for the sets whose services a rollback has brought back."""
    return [replace(each, is_replaced=False) if returned & list_recorded_services([each]) else each for each in sets]


def _list_remembered(before: Stack, *, has_files: bool) -> set[str]:
    """A removed application keeps its project, so that a restore file that remains does not become the main one.

    A deploy from files forgets the removed projects of named files, which were probably tools.
    """
    projects = (project for project in before.projects if not (has_files and project.has_named_files))
    return {key for project in projects for key in project.services}


def _list_still_enabled(before: Stack, sets: Sequence[FileSet], others: Collection[str]) -> set[str]:
    superseded = list_recorded_services(sets).difference(key for each in sets for key in each.enabled)
    return set(others).intersection(before.enabled_services or ()) - superseded
