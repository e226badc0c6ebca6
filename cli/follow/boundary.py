"""Rejects a followed project that refers to anything outside its checkout, or to submodules and Git LFS files, which it lacks.

The sandbox (shoal/checkout_deploy.py) already hides the node's files. Without these checks, a mount of one would become an empty volume.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from cli.build.directory import BuildContextDirectory, DockerfileNotFound
from cli.compose.find import ComposeProject
from cli.stack.build.config import ServiceImageBuild, plan_builds
from common.compose.build_contexts import is_local_build_context
from common.compose.errors import ComposeError
from common.composefile.contents import SECTIONS, skippable_secrets_or_configs
from common.composefile.env_files import find_env_files
from common.composefile.load import MergedComposeFiles
from common.composefile.project_paths import find_project_paths, list_host_mounts
from common.fs.git_lfs import MAX_POINTER_SIZE, is_lfs_pointer
from common.fs.gitsource import is_download_url, parse_git_url
from common.project_paths import display_path


def check_inside_checkout(project: ComposeProject, root: Path) -> None:
    """Check the project's mounts and builds. Raises ComposeError and CliError."""
    for source, path in find_project_paths(project.compose).by_source.items():
        if path.startswith("~") or not _is_inside(source, root):
            message = f"{display_path(path)} is outside the repository: mount a path inside it, or a volume"
            raise ComposeError("services", message)
    for name, build in plan_builds(project).items():
        _check_build(build, f"services.{name}.build", root)
    for where, path in _list_used_paths(project.compose):
        if _is_inside(path, root):
            _check_path_fetched(Path(os.path.realpath(path)), where, root)


def _list_used_paths(compose: MergedComposeFiles) -> Iterator[tuple[str, str]]:
    """Yield the mounts, env files, secrets and configs of the active services, each after its key."""
    for name, service in compose["services"].items():
        for source, _ in list_host_mounts(service, compose):
            if source:
                yield f"services.{name}.volumes", compose.resolve_mount_source(source)
        for file in find_env_files(name, compose):
            if not file.is_imported:
                yield f"services.{name}.env_file", file.path
    for section in SECTIONS:
        unused = skippable_secrets_or_configs(compose, section)
        for name, entry in compose[section].items():
            if entry.get("file") and name not in unused:
                yield f"{section}.{name}", compose.resolve_path(str(entry["file"]))


def _check_path_fetched(path: Path, where: str, root: Path) -> None:
    for entry in _walk_checkout(path):
        if kind := _describe_unfetched(str(entry)):
            name = entry.relative_to(root)
            raise ComposeError(
                where, f"{name} is {kind}, which a followed stack does not fetch: deploy with `shoal up`"
            )


def _walk_checkout(path: Path) -> Iterator[Path]:
    """Yield the path and its contents. For a missing one, yield its nearest parent, which may be a submodule."""
    yield next(filter(os.path.exists, (path, *path.parents)))
    for parent, directories, files in os.walk(path):
        directories[:] = [name for name in directories if name != ".git"]
        yield from (Path(parent, name) for name in (*directories, *files))


def _check_build(build: ServiceImageBuild, where: str, root: Path) -> None:
    sources = build.sources
    if sources.agents:
        raise ComposeError(f"{where}.ssh", "a followed stack has no SSH agent: use a build secret")
    for location in filter(None, (sources.location, sources.dockerfile, *sources.contexts.values())):
        is_remote = is_download_url(location) or parse_git_url(location) is not None
        if is_remote or (is_local_build_context(location) and not _is_inside(location, root)):
            shown = location if is_remote else os.path.relpath(location, root)
            raise ComposeError(where, f"{shown} is outside the repository: build from a path inside it")

    if os.path.isdir(sources.location):
        with suppress(DockerfileNotFound):  # the build reports it
            _check_fetched(
                BuildContextDirectory(sources.location, sources.dockerfile, sources.inline_dockerfile), where
            )
    for location in filter(os.path.isdir, (sources.location, *sources.contexts.values())):
        if not os.listdir(location):
            raise ComposeError(where, f"{os.path.relpath(location, root)} is a submodule: deploy with `shoal up`")
    for location in filter(os.path.isdir, sources.contexts.values()):
        _check_fetched(BuildContextDirectory(location, None), where)


def _check_fetched(context: BuildContextDirectory, where: str) -> None:
    """Reject submodules and Git LFS files, without whose content the build could succeed and produce a broken site."""
    for path, name in context.walk():
        if ".git" not in Path(name).parts and (kind := _describe_unfetched(path)):
            remedy = "add it to .dockerignore, or deploy with `shoal up`"
            raise ComposeError(where, f"{name} is {kind}, which a followed stack does not fetch: {remedy}")


def _describe_unfetched(path: str) -> str:
    status = os.lstat(path)
    if stat.S_ISDIR(status.st_mode) and not os.listdir(path):
        return "a submodule"  # git creates no other empty directory
    has_pointer_size = stat.S_ISREG(status.st_mode) and status.st_size <= MAX_POINTER_SIZE
    return "a Git LFS file" if has_pointer_size and is_lfs_pointer(path) else ""


def _is_inside(path: str, root: Path) -> bool:
    location = Path(os.path.realpath(path))
    return location.is_relative_to(root) and not location.is_relative_to(root / ".git")
