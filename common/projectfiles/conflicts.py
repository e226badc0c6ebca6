"""Reports the result of comparing a path's files with its volume."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from common.compose.errors import ComposeError
from common.project_paths import DATA, FILES, SEED, display_path
from common.projectfiles.comparison import Comparison
from common.projectfiles.contents import PathSource, ambiguous_path_error
from common.projectfiles.listing import decode_name, is_inside_any, relative_name

_MAX_LISTED_FILES = 20  # of those that lose nothing


def check_no_conflicts(source: PathSource, conflicts: Sequence[str]) -> None:
    """Raise ComposeError if the deploy would overwrite the application's data."""
    if conflicts:
        problem = (
            f"has files that the application wrote on the cluster, and this deploy would overwrite "
            f"{format_names(source.path, conflicts)}. To keep the cluster's version of a file, untrack and ignore it in Git, or "
            "download it with `shoal compose cp`. To deploy yours, delete the cluster's with `shoal compose exec`. "
            "A setting decides for the whole path"
        )
        choices = (FILES,) if source.path == "." else (DATA, FILES)
        raise ambiguous_path_error(source.path, source.where, problem, choices)


def check_checkout_is_complete(source: PathSource, removals: Sequence[str], absent: Collection[str]) -> None:
    """Raise ComposeError if the deploy would delete files that the commit has, because the checkout omits the `absent` parts."""
    if names := [name for name in removals if is_inside_any(decode_name(name), absent)]:
        raise ComposeError(
            source.where,
            f"this checkout lacks a part of its commit, so the deploy would delete {_format_first_names(source.path, names)}: "
            "run `git submodule update --init --recursive` or `git sparse-checkout disable`",
        )


def check_not_on_nodes(source: PathSource, nodes: Sequence[str]) -> None:
    """Raise ComposeError if nodes have files at the path's location, which its new volume would hide."""
    if nodes:
        problem = (
            f"would get a new volume, but {source.location} on node {', '.join(nodes)} has files, probably from an earlier "
            f"deploy. To keep them, copy them into the project and use `{SEED}`. If Docker Compose runs the project there, "
            "run `shoal up --import` instead"
        )
        raise ambiguous_path_error(source.path, source.where, problem, (SEED, DATA, FILES))


def describe_comparison(path: str, policy: str, comparison: Comparison) -> list[str]:
    """Return the notes that name every file that is deleted, overwritten or skipped, and the untracked ones that differ."""
    groups = {
        "deleting files that the project no longer has": comparison.removals,
        f"overwriting the application's files, because of `content: {FILES}`": comparison.overwrites,
        "skipping files that Git ignores, because the application writes there (`shoal compose cp` copies them)": comparison.skipped,
        "keeping files that the project no longer has, because an import or version 0.2.0 did not record whether the application "
        "wrote them (delete them with `shoal compose exec`)": comparison.unverified,
    }
    notes = [f"{text}: {format_names(path, names)}" for text, names in groups.items() if names]
    if comparison.added:
        notes.append(f"adding untracked files: {_format_first_names(path, comparison.added)}")
    if comparison.ignored:
        remedy = "" if policy == FILES else f" (`content: {FILES}` under `x-shoal.paths` deletes outdated ones)"
        notes.append(
            f"keeping untracked files that this checkout lacks{remedy}: {_format_first_names(path, comparison.ignored)}"
        )
    return notes


def describe_replaced_files(path: str, encoded_names: Sequence[str]) -> str:
    return f"This deploy replaces untracked files that another checkout delivered: {format_names(path, encoded_names)}"


def _format_first_names(path: str, encoded_names: Sequence[str]) -> str:
    listed = format_names(path, encoded_names[:_MAX_LISTED_FILES])
    omitted = len(encoded_names) - _MAX_LISTED_FILES
    return f"{listed} and {omitted:,} more" if omitted > 0 else listed


def format_names(path: str, encoded_names: Sequence[str]) -> str:
    return ", ".join(_format_name(path, name) for name in encoded_names)


def _format_name(path: str, encoded: str) -> str:
    relative = relative_name(encoded).encode("latin-1", "replace").decode(errors="replace")
    shown = f"{display_path(path)}/{relative}".removesuffix("/")
    return shown if shown.isprintable() else repr(shown)
