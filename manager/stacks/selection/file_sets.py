"""Maintains `Stack.file_sets`, the record of the files that declare each service. Services are identified by compose key.

A deploy replaces the entries of the files that it reads, and no others. The record is never compared with a disk, so it gives the
same result from every machine.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from common.compose.file_names import BASE_FILE_NAMES, OVERRIDE_FILE_NAMES
from common.model.stack import CommandFiles, DeployedFile, FileSet, ProjectIdentity
from common.text.git_addresses import is_same_repository

MAX_FILE_SETS = 20  # per stack
MAX_FILE_SETS_SIZE = 512 << 10  # bytes per stack


def is_same_project(first: ProjectIdentity, second: ProjectIdentity) -> bool:
    """A project is a repository and a path in it, or else a directory. It stays the same if its checkout is renamed."""
    if first.checkout and first.checkout == second.checkout:
        return True
    if first.repository and second.repository:
        return is_same_repository(first.repository, second.repository) and first.path == second.path
    return not _list_known_names(first).isdisjoint(_list_known_names(second))


def _list_known_names(project: ProjectIdentity) -> set[str]:
    """The remote of a local clone is the directory of its original."""
    names = {project.directory, project.id}
    if project.repository:
        names.add(posixpath.normpath(f"{project.repository}/{project.path}"))
    return names - {""}


def canonicalize_file_name(name: str) -> str:
    directory, base_name = posixpath.split(name)
    for default_names in (BASE_FILE_NAMES, OVERRIDE_FILE_NAMES):
        if base_name in default_names:
            return posixpath.join(directory, default_names[0])
    return name


def list_read_files(command: CommandFiles) -> dict[str, set[str]]:
    """Return the services that each file declares. A search for the default files also reads that there is no override file."""
    files: dict[str, set[str]] = {} if command.is_named else {OVERRIDE_FILE_NAMES[0]: set()}
    for name, services in command.services.items():
        files.setdefault(canonicalize_file_name(name), set()).update(services)
    return files


def list_mentioned_services(files: Iterable[DeployedFile]) -> set[str]:
    return {key for file in files for key in (*file.declared, *file.deleted)}


def list_recorded_services(sets: Iterable[FileSet]) -> set[str]:
    return list_mentioned_services(file for each in sets for file in each.files.values())


def split_file_sets(sets: Sequence[FileSet], command: CommandFiles) -> tuple[dict[str, set[str]], list[FileSet]]:
    """Return the services that are recorded for each of the command's files, and the record without those files."""
    read = list_read_files(command).keys()
    recorded: dict[str, set[str]] = {name: set() for name in read}
    remaining = []
    for each in sets:
        if is_same_project(each.project, command.project):
            for name in read & each.files.keys():
                recorded[name] |= list_mentioned_services([each.files[name]])
            each = _without_files(each, read, command.project)
        remaining.append(each)
    return recorded, remaining


def _without_files(file_set: FileSet, names: Collection[str], project: ProjectIdentity) -> FileSet:
    """The deploy of a set that loses a file is superseded, so it enables nothing. A set also learns its project's repository."""
    files = {name: file for name, file in file_set.files.items() if name not in names}
    enabled = file_set.enabled if files == file_set.files else []
    is_more_precise = project.repository and not file_set.project.repository
    return replace(file_set, project=project if is_more_precise else file_set.project, files=files, enabled=enabled)


def with_read_files(sets: Sequence[FileSet], command: CommandFiles, enabled: Collection[str]) -> list[FileSet]:
    """Return the record after a deploy that has read the command's files."""
    recorded, remaining = split_file_sets(sets, command)
    files = {
        name: DeployedFile(declared=sorted(declared), deleted=sorted(recorded[name] - declared))
        for name, declared in list_read_files(command).items()
    }
    return [*remaining, FileSet(project=command.project, is_named=command.is_named, files=files, enabled=[*enabled])]


def prune_file_sets(sets: Sequence[FileSet], retained: set[str], redeclared: Collection[str]) -> list[FileSet]:
    """Drop what concerns none of the `retained` services, and then the oldest sets beyond the limits.

    The `redeclared` services no longer count as deleted from a file, because they now come from elsewhere.
    """
    pruned = []
    for each in sets:
        files = dict(_prune_files(each, retained.difference(redeclared)))
        if retained & list_mentioned_services(files.values()):
            declared = {key for file in files.values() for key in file.declared}
            pruned.append(replace(each, files=files, enabled=sorted(declared.intersection(each.enabled))))

    pruned = pruned[-MAX_FILE_SETS:]
    while len(pruned) > 1 and len(msgspec.msgpack.encode(pruned)) > MAX_FILE_SETS_SIZE:
        del pruned[0]
    return pruned


def _prune_files(file_set: FileSet, deletable: set[str]) -> Iterator[tuple[str, DeployedFile]]:
    for name, file in sorted(file_set.files.items()):
        deleted = sorted(deletable.intersection(file.deleted))
        if file.declared or deleted:
            yield name, replace(file, deleted=deleted)
