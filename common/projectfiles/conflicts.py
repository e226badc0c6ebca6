"""Reports the result of comparing a path's files with its volume."""

from __future__ import annotations

from collections.abc import Sequence

from common.project_paths import DATA, FILES, SEED, display_path
from common.projectfiles.contents import PathSource, ambiguous_path_error
from common.projectfiles.listing import relative_name
from common.projectfiles.mounts import FileDelivery


def check_no_conflicts(delivery: FileDelivery, conflicts: Sequence[str]) -> None:
    """Raise ComposeError if the delivery would overwrite or mix with the application's data."""
    if conflicts:
        problem = (
            f"holds data that the application wrote on the cluster, and this deploy would add or overwrite "
            f"{_list_files(delivery, conflicts)}"
        )
        raise ambiguous_path_error(delivery.path, delivery.where, problem, (DATA, FILES))


def check_not_on_nodes(source: PathSource, nodes: Sequence[str]) -> None:
    """Raise ComposeError if nodes have files at the path's location, which its new volume would hide."""
    if nodes:
        problem = (
            f"would get a new volume, but {source.location} on node {', '.join(nodes)} has files, probably from an earlier "
            f"deploy. To keep them, copy them into the project and use `{SEED}`"
        )
        raise ambiguous_path_error(source.path, source.where, problem, (SEED, DATA, FILES))


def describe_kept_files(delivery: FileDelivery, kept: Sequence[str]) -> list[str]:
    if not kept:
        return []
    shown = display_path(delivery.path)
    return [
        f"{shown} holds data that the application wrote, so files that the project no longer has are not deleted: "
        f"{_list_files(delivery, kept)}. To delete them, add `x-shoal: {{paths: {{{shown}: {{content: {FILES}}}}}}}`"
    ]


def _list_files(delivery: FileDelivery, names: Sequence[str]) -> str:
    return ", ".join(relative_name(name) or display_path(delivery.path) for name in names)
