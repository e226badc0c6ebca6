"""Uses Git to find changed code if a revision has no digest of it (code_digest.py), as in releases up to 0.4.0."""

from __future__ import annotations

import os
from pathlib import Path

from cli.build.directory import BuildContextDirectory
from cli.compose.find import ComposeProject
from cli.stack.build.code_digest import find_settings, list_code_files
from cli.stack.build.config import ServiceImageBuild
from common.fs.local_git import GitError, find_work_tree, run_git


def compare_code_with_commit(project: ComposeProject, build: ServiceImageBuild, name: str, commit: str) -> bool | None:
    """Return whether the service's code differs from the commit, or None if that is unknown. Raises CliError."""
    sources = build.sources
    root = find_work_tree(Path(project.compose.directory).resolve())
    if root is None or not commit or project.is_followed or not os.path.isdir(sources.location):
        return None
    try:
        tracked = _list_paths(root, "ls-files")
        changed = _list_paths(root, "diff", "--name-only", "--no-renames", "--end-of-options", commit, "--")
        changed |= _list_paths(root, "ls-files", "--others", "--exclude-standard")
    except GitError:
        return None

    directory = BuildContextDirectory(sources.location, sources.dockerfile, sources.inline_dockerfile)
    patterns = build.scan_dockerfile(expands_paths=True).paths
    code = {Path(path) for path, _ in list_code_files(directory, patterns, find_settings(project, name))}
    if not sources.inline_dockerfile:
        code.add(Path(sources.dockerfile or os.path.join(directory.root, directory.dockerfile_name)).resolve())
    if code & changed:
        return True

    has_deletions = any(path.is_relative_to(directory.root) and not os.path.lexists(path) for path in changed)
    has_uncompared_code = code - tracked or sources.contexts or sources.inline_dockerfile
    return None if has_deletions or has_uncompared_code else False


def _list_paths(root: Path, command: str, *arguments: str) -> set[Path]:
    names = run_git(root, command, "-z", *arguments).split(b"\0")
    return {root / os.fsdecode(name) for name in names if name}
