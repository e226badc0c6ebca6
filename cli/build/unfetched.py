"""Finds the uninitialized submodules and Git LFS pointers among the files that a build reads."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path

from cli.build.context_tree import ContextTree
from common.fs.git_lfs import USUAL_POINTER_SIZES, is_lfs_pointer
from common.fs.local_git import find_work_tree
from common.project_paths import CONTENT_NAME
from common.projectfiles.checkout import PathCheckout
from common.protocol.content_transfer import MAIN_CONTEXT_DIRECTORY, TREE_CONTEXT_SCHEME
from common.text.name_lists import format_name_list

_MAX_LISTED_PATHS = 5


def describe_unfetched_files(tree: ContextTree, location: str, named: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each kind. `location` and `named` are the contexts from which the tree was scanned."""
    roots = {top.removeprefix(TREE_CONTEXT_SCHEME): named[name] for name, top in tree.locations.items()}
    roots[MAIN_CONTEXT_DIRECTORY] = location
    if submodules := [path for top, root in roots.items() for path in _find_empty_submodules(tree, top, root)]:
        yield (
            f"A build would get these submodules as empty directories: {_format_paths(submodules, location)}. "
            "Run `git submodule update --init --recursive`, or add them to .dockerignore."
        )

    candidates = {tree.files.paths[entry.digest] for entry in tree.files.entries if entry.size in USUAL_POINTER_SIZES}
    if pointers := [*filter(is_lfs_pointer, candidates)]:
        yield (
            f"A build would get Git LFS pointers instead of these files: {_format_paths(pointers, location)}. "
            "Run `git lfs pull`, or add them to .dockerignore."
        )


def _find_empty_submodules(tree: ContextTree, top: str, root: str) -> Iterator[str]:
    root = os.path.realpath(root)
    work_tree = find_work_tree(Path(root))
    if work_tree is None or not (work_tree / ".gitmodules").exists():
        return
    directories = {entry.name for entry in tree.files.entries if stat.S_ISDIR(entry.mode)}
    for name in PathCheckout(".", root).find_absent_parts():
        suffix = name.removeprefix(CONTENT_NAME)
        if top + suffix in directories and not os.listdir(root + suffix):
            yield root + suffix


def _format_paths(paths: list[str], location: str) -> str:
    names = sorted(os.path.relpath(path, os.path.realpath(location)) for path in paths)
    return format_name_list(names, _MAX_LISTED_PATHS)
