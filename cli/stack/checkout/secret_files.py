"""Lists the files from which a project reads its secrets and configs."""

from __future__ import annotations

from cli.compose.find import ComposeProject
from common.composefile.contents import SECTIONS


def list_secret_files(project: ComposeProject) -> dict[str, str]:
    """Return the path of each secret or config that is read from a file, by its key in a plan."""
    files = {}
    for section in SECTIONS:
        for name, entry in project.compose[section].items():
            if entry.get("file"):
                files[f"{section}.{name}"] = project.compose.resolve_path(str(entry["file"]))
    return files
