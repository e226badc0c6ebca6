"""Records after a deploy which files declare each service, which services are enabled, and which form a project."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from common.model import Deployment, Stack
from manager.stacks.selection.coverage import complete_command_files
from manager.stacks.selection.enabled_services import list_enabled_services, list_enabled_without_files
from manager.stacks.selection.file_sets import prune_file_sets, with_read_files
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
    if is_from_history or deployment.origin is None:
        enabled = list_enabled_without_files(before, deployed)
    else:
        own = list_enabled_services(planned, before, deployment) & deployed
        enabled = sorted(own | deployed & set(others).intersection(before.enabled_services or ()))
        if deployment.files:
            sets = with_read_files(sets, complete_command_files(before, deployment.files), own)

    retained = {key for revision in revised.revisions for key in revision.project.get("services", {})}
    sets = prune_file_sets(sets, retained, () if is_from_history else deployment.project["services"])
    return replace(revised, file_sets=sets, enabled_services=enabled, projects=group_services(sets, deployed))
