"""Resolves the `develop.watch` entries of a project's services into rules for local paths."""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from cli.build.directory import DOCKERIGNORE, read_dockerignore
from cli.compose.diagnostics import EXIT_INVALID_COMPOSE, reporting_compose_errors
from cli.compose.find import ComposeProject
from cli.escape import echo
from cli.stack.build.config import ServiceImageBuild, plan_builds
from common.compose.develop import REBUILD, SYNC_EXEC, DevelopWatchRule, parse_watch_rules
from common.compose.errors import ComposeError
from common.compose.file_names import COMPOSE_FILE_NAMES
from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.values import as_list, as_str
from common.composefile.load import MergedComposeFiles
from common.fs.dockerignore import IgnoreMatcher, parse_dockerignore
from common.fs.local_files import to_posix_path

# Editors' temporary files (the same set as Docker Compose), and the metadata directories of git and IDEs.
_TEMPORARY_FILE_PATTERN = re.compile(r"4913|.*~|\.#.*|\..*\.sw[nopx]|.*___jb_(old|tmp)___|\.git|\.idea")


class FileWatchRule(NamedTuple):
    """Represents one resolved `develop.watch` entry. `root` is the watched file or directory; `files` filters the paths under it."""

    service: str
    trigger: DevelopWatchRule
    root: str
    files: WatchedFileFilter
    in_build_context: bool

    @property
    def action(self) -> str:
        return self.trigger.action

    def container_path(self, path: str) -> str:
        """Map a local path to its path in the container, without the leading slash."""
        target = self.trigger.target
        if path == self.root and target.endswith("/"):
            target += os.path.basename(path)
        return posixpath.normpath(f"/{target}/{path[len(self.root) :]}").strip("/")


def load_watch_rules(project: ComposeProject, *, builds: bool = True) -> list[FileWatchRule]:
    """Return the watch rules of the selected services. `builds` is false with --no-build. Raises CliError."""
    compose, contexts = project.compose, plan_builds(project)
    with reporting_compose_errors(EXIT_INVALID_COMPOSE, compose):
        rules = [
            rule
            for name, service in compose["services"].items()
            if not project.only or name in project.only
            for trigger in parse_watch_rules(service.get("develop"), f"services.{name}.develop")
            for rule in _resolve_trigger(trigger, name, compose, contexts.get(name), builds=builds)
        ]
        if not rules:
            raise ComposeError(
                "services", "no service has a develop.watch section: add one to define what happens when files change"
            )
    return rules


def _resolve_trigger(
    trigger: DevelopWatchRule, name: str, compose: MergedComposeFiles, build: ServiceImageBuild | None, *, builds: bool
) -> Iterator[FileWatchRule]:
    """Yield the rule for a trigger, or nothing if the path to sync is already bind-mounted. Raises ComposeError."""
    _check_trigger(trigger, build, builds=builds)
    root = _real_path(compose.resolve_path(trigger.path))
    if trigger.syncs_files and any(
        _is_within(root, source) for source in _bind_mount_sources(compose["services"][name], compose, name)
    ):
        echo(f"Ignoring {trigger.where}: {trigger.path} is already bind-mounted into the container", err=True)
        return
    context = _real_path(build.sources.location) if build and os.path.isdir(build.sources.location) else ""
    dockerfile = build.sources.dockerfile if build else ""
    excluded = [IgnorePatterns(root, "\n".join(trigger.ignore))]
    if context:
        dockerfile = dockerfile or os.path.join(context, "Dockerfile")
        excluded.append(IgnorePatterns(context, read_dockerignore(context, dockerfile)))
    skipped = _project_definition_files(compose, context, dockerfile) - {root} if trigger.syncs_files else ()
    included = IgnorePatterns(root, "\n".join(trigger.include)) if trigger.include else None
    yield FileWatchRule(
        name, trigger, root, WatchedFileFilter(excluded, included, skipped), bool(context) and _is_within(root, context)
    )


def _check_trigger(trigger: DevelopWatchRule, build: ServiceImageBuild | None, *, builds: bool) -> None:
    """Check the requirements that matter only for watching, not for a plain deploy. Raises ComposeError."""
    if trigger.action == REBUILD and not build:
        raise ComposeError(f"{trigger.where}.action", "rebuild requires the service to have a build section")
    if trigger.action == REBUILD and not builds:
        raise ComposeError(f"{trigger.where}.action", "rebuild cannot be used with --no-build")
    if trigger.syncs_files and not trigger.target:
        raise ComposeError(trigger.where, f"{trigger.action} requires a target path in the container")
    if trigger.action == SYNC_EXEC and not trigger.command:
        raise ComposeError(trigger.where, f"{SYNC_EXEC} requires exec.command")


def _project_definition_files(compose: MergedComposeFiles, context: str, dockerfile: str) -> set[str]:
    """Return the files that are never synced: compose files, the Dockerfile, .dockerignore and secrets.

    Secrets are delivered separately, and only to the containers that may read them.
    """
    files = [os.path.join(compose.directory, name) for name in COMPOSE_FILE_NAMES]
    secrets = [
        compose.resolve_path(str(secret["file"])) for secret in compose["secrets"].values() if secret.get("file")
    ]
    paths = (*files, *secrets, dockerfile, os.path.join(context, DOCKERIGNORE))
    return {_real_path(path) for path in (*compose.files, *paths) if path}


def _bind_mount_sources(service: dict[str, Any], compose: MergedComposeFiles, name: str) -> Iterator[str]:
    where = f"services.{name}.volumes"
    for volume in as_list(service.get("volumes"), where):
        mount = expand_short_mount_syntax(volume, where)
        if mount.get("type") == "bind" and mount.get("source"):
            yield _real_path(compose.resolve_path(as_str(mount["source"], where)))


def _real_path(path: str) -> str:
    return to_posix_path(os.path.realpath(path))


def _is_within(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory.rstrip("/") + "/")


class IgnorePatterns:
    """Matches paths under a root directory against .dockerignore patterns. Raises InvalidArgument."""

    def __init__(self, root: str, text: str) -> None:
        self._root_prefix = root.rstrip("/") + "/"
        self._ignore = IgnoreMatcher(parse_dockerignore(text))

    def matches(self, path: str) -> bool:
        return path.startswith(self._root_prefix) and self._ignore.excludes(path[len(self._root_prefix) :])

    def may_reinclude_below(self, directory: str) -> bool:
        return self._ignore.may_include_below(directory[len(self._root_prefix) :])


class WatchedFileFilter:
    """Selects the files to watch, skipping editor files, git files and files that the project ignores.

    A path must match no pattern in `excluded` and must not be listed in `excluded_paths`. If `included` is given, the path must also
    match one of its patterns.
    """

    def __init__(
        self,
        excluded: Sequence[IgnorePatterns] = (),
        included: IgnorePatterns | None = None,
        excluded_paths: Iterable[str] = (),
    ) -> None:
        self._exclude_patterns = excluded
        self._include_patterns = included
        self._excluded_paths = frozenset(excluded_paths)

    def is_watched(self, path: str) -> bool:
        return self.should_scan(path, is_dir=False) and self.is_included(path)

    def is_included(self, path: str) -> bool:
        return self._include_patterns is None or self._include_patterns.matches(path)

    def should_scan(self, path: str, *, is_dir: bool) -> bool:
        """Return whether to scan a path: a file that is not excluded, or a directory that may contain such files."""
        if path in self._excluded_paths or _TEMPORARY_FILE_PATTERN.fullmatch(path.rpartition("/")[2]):
            return False
        return not any(
            patterns.matches(path) and not (is_dir and patterns.may_reinclude_below(path))
            for patterns in self._exclude_patterns
        )
