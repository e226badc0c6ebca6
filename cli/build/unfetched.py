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
from common.projectfiles.unfetched import UnfetchedFiles
from common.protocol.content_transfer import MAIN_CONTEXT_DIRECTORY, TREE_CONTEXT_SCHEME


def find_unfetched_files(tree: ContextTree, location: str, named: Mapping[str, str]) -> UnfetchedFiles:
    """`location` and `named` are the contexts from which the tree was scanned."""
    roots = {top.removeprefix(TREE_CONTEXT_SCHEME): named[name] for name, top in tree.locations.items()}
    roots[MAIN_CONTEXT_DIRECTORY] = location
    submodules = [path for top, root in roots.items() for path in _find_empty_submodules(tree, top, root)]

    candidates = {tree.files.paths[entry.digest] for entry in tree.files.entries if entry.size in USUAL_POINTER_SIZES}
    pointers = [*filter(is_lfs_pointer, candidates)]
    return UnfetchedFiles(_name_paths(submodules, location), _name_paths(pointers, location))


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


def _name_paths(paths: list[str], location: str) -> list[str]:
    """Return names that are the same in every checkout."""
    root = os.path.realpath(location)
    return sorted(os.path.relpath(path, root).replace(os.sep, "/") for path in paths)
