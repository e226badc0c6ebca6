"""Finds the secrets and configs that a deploy would replace with another checkout's uncommitted files."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli.compose.find import ComposeProject
from cli.stack.checkout.source import is_committed_file, is_untracked_file
from common.composefile.contents import SECTIONS
from common.fs.local_git import find_work_tree

if TYPE_CHECKING:
    from common.responses.plans import Plan, Step


def list_secret_files(project: ComposeProject) -> dict[str, str]:
    """Return the path of each secret or config that is read from a file, by its key in a plan."""
    files = {}
    for section in SECTIONS:
        for name, entry in project.compose[section].items():
            if entry.get("file"):
                files[f"{section}.{name}"] = project.compose.resolve_path(str(entry["file"]))
    return files


def mark_untracked_secrets(project: ComposeProject, templates: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """Record in the deployment's templates which secrets are not part of the code. Without Git, that is unknown."""
    files = {key: path for key, path in list_secret_files(project).items() if key.startswith("secrets.")}
    if not files or project.is_followed or not find_work_tree(Path(project.compose.directory).resolve()):
        return templates
    untracked = (key for key, path in files.items() if is_untracked_file(path))
    return templates | {key: {**templates.get(key, {}), "Untracked": True} for key in untracked}


def describe_replaced_secrets(project: ComposeProject, plan: Plan) -> list[str]:
    updated = {step.get("Key") for step in plan.get("Steps") or () if _changes_content(step)}
    return [
        f"The uncommitted file {project.files.relative_name(path)} would replace {key}, which another checkout deployed."
        for key, path in list_secret_files(project).items()
        if key in updated and not is_committed_file(path)
    ]


def _changes_content(step: Step) -> bool:
    return any(field["Name"] == "content" for field in step.get("Fields") or ())
