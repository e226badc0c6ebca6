"""Decides what each `-v` of `shoal compose run` refers to, and adds it to the service's mounts.

A path on this machine cannot be mounted if the command may run elsewhere. The container then gets a copy (cli/stack/run/files.py).
"""

from __future__ import annotations

import os
import posixpath
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from cli.api.errors import CliError
from cli.compose.find import ComposeProject
from cli.stack.run.files import CopiedPath
from common.compose.mount_syntax import expand_short_mount_syntax
from common.compose.names import StackContext
from common.compose.values import as_bool, as_list, as_str, as_str_list
from common.composefile.load import MergedComposeFiles

Mount = dict[str, Any]  # in the long syntax

# Outside the project, these describe the machine that runs the container.
_SYSTEM_DIRECTORIES = (
    "/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/lib", "/var/log", "/var/run",
)  # fmt: skip


class _FileBind(NamedTuple):
    """Describes a bind mount of the compose file. `path` is its source as an absolute path."""

    service: str
    mount: Mount
    path: Path
    is_project_path: bool


class RunMounts:
    """Collects the mounts of a one-off command.

    `mounts` replaces the service's `volumes`, and `volumes` the project's. `notes` report data that does not reach this machine.
    """

    def __init__(self, project: ComposeProject, service: str, *, runs_here: bool) -> None:
        """`runs_here` means that the command runs on a node that sees this machine's files. Raises ComposeError."""
        self._project = project
        self._service = service
        self._runs_here = runs_here
        self._file_binds = [*_find_file_binds(project.compose)]
        self.mounts = _service_mounts(project.compose, service)
        self.volumes = dict(project.compose["volumes"])
        self.copies: list[CopiedPath] = []
        self.notes: list[str] = []

    def add_all(self, options: Sequence[str]) -> None:
        """Add the `-v` options, each of which replaces a mount with the same target. Raises ComposeError or CliError."""
        added = {_target(mount): mount for mount in (expand_short_mount_syntax(text, "--volume") for text in options)}
        self.mounts = [mount for mount in self.mounts if _target(mount) not in added]
        for target, mount in added.items():
            if not target.startswith("/") or target == "/":
                raise CliError(f"--volume: invalid target {target}: expected an absolute path other than /")
            if mount["type"] == "bind":
                self._add_path(mount)
            else:
                self._add_volume(mount)

        self.copies = [self._without_nested_mounts(copy) for copy in self.copies]
        for copy in self.copies:
            if not copy.is_directory:
                self._check_file_target(copy)

    def _add_volume(self, mount: Mount) -> None:
        """Add a volume. As in Compose, a name that the file does not declare is the volume's full name."""
        from common.compose.volume_options import REPLACES  # loads the whole object model

        name = mount.get("source")
        if name and name not in self.volumes:
            names = StackContext(self._project.name, {"volumes": self.volumes})
            keys = {names.resolve_name("volumes", key, f"volumes.{key}"): key for key in self.volumes}
            if name in keys:
                mount = {**mount, "source": keys[name]}
            else:
                self.volumes[name] = {"name": name, "x-shoal": {REPLACES: _target(mount)}}  # it may start empty
        self.mounts.append(mount)

    def _add_path(self, mount: Mount) -> None:
        path = Path(os.path.abspath(os.path.expanduser(mount["source"])))
        if self._runs_here:
            self.mounts.append({**mount, "source": str(path)})
        elif bind := self._find_enclosing_data(path):
            source = posixpath.join(bind.mount["source"], *path.relative_to(bind.path).parts)
            self.mounts.append({**mount, "source": source})
            self.notes.append(
                f"{path} refers to the data of service {bind.service} in the cluster. Nothing is copied to or from this machine."
            )
        elif self._is_node_path(mount["source"], path):
            self.mounts.append(mount)
            self.notes.append(f"{path} is mounted from the node that runs the command, not from this machine.")
        else:
            self._add_copy(mount, path)

    def _find_enclosing_data(self, path: Path) -> _FileBind | None:
        """Return the file's mount whose data in the cluster the path refers to.

        A mount of the whole project holds source code, so it does not keep a backup directory in it from being delivered.
        """
        project = Path(self._project.compose.directory)
        for bind in self._file_binds:
            is_data = bind.is_project_path and not as_bool(bind.mount.get("read_only"), "read_only")
            is_inside = path.is_relative_to(bind.path) and not project.is_relative_to(bind.path)
            if is_data and (path == bind.path or is_inside):
                return bind
        return None

    def _is_node_path(self, source: str, path: Path) -> bool:
        """Return whether an absolute source is meant for the node, as it is in the compose file."""
        if path == Path(path.anchor) or (path.exists() and not (path.is_dir() or path.is_file())):
            return True
        if not source.startswith("/") or path.is_relative_to(self._project.compose.directory):
            return False
        if any(bind.path == path and not bind.is_project_path for bind in self._file_binds):
            return True
        user_directories = {os.path.expanduser("~"), tempfile.gettempdir(), "/tmp", "/dev/shm"} - {"/"}
        if any(map(path.is_relative_to, user_directories)):
            return False
        return not path.exists() or any(map(path.is_relative_to, _SYSTEM_DIRECTORIES))

    def _add_copy(self, mount: Mount, path: Path) -> None:
        """Add a copy of a file, or of a directory, which goes into an anonymous volume."""
        target = _target(mount)
        if not path.is_file():
            self.mounts.append({"type": "volume", "target": target, "volume": {"nocopy": True}})

        # The service's data below the directory is in the cluster. This machine has at most a development copy of it.
        excluded = set()
        for bind in self._file_binds:
            is_below = bind.path != path and bind.path.is_relative_to(path)
            if is_below and not bind.path.is_file() and self._find_enclosing_data(bind.path):
                relative = bind.path.relative_to(path).as_posix()
                if relative not in excluded:
                    self._add_nested_data(bind.path, posixpath.join(target, relative), mount)
                excluded.add(relative)
        is_writable = not mount.get("read_only")
        self.copies.append(CopiedPath(str(path), target, not path.is_file(), is_writable, frozenset(excluded)))

    def _add_nested_data(self, path: Path, target: str, outer: Mount) -> None:
        """Mount data of the command's own service. That of another service may be on another node."""
        own = next((bind for bind in self._file_binds if bind.path == path and bind.service == self._service), None)
        if own is None:
            self.notes.append(f"{target} is left out: {path} holds another service's data, which is in the cluster.")
        elif all(_target(mount) != target for mount in self.mounts):
            self.mounts.append({**own.mount, "target": target, "read_only": bool(outer.get("read_only"))})

    def _without_nested_mounts(self, copy: CopiedPath) -> CopiedPath:
        """Exclude what other mounts cover, so that the copy neither writes into their data nor downloads it."""
        prefix = f"{copy.target}/"
        targets = [*self._mount_targets(), *(other.target for other in self.copies)]
        nested = {target.removeprefix(prefix) for target in targets if target.startswith(prefix)}
        return copy._replace(excluded=copy.excluded | nested)

    def _check_file_target(self, copy: CopiedPath) -> None:
        """Raise CliError unless the file can be written to storage that only this command uses."""
        parents = [target for target in self._mount_targets() if copy.target.startswith(f"{target}/")]
        parent = max(parents, key=len, default="")
        if parent in (other.target for other in self.copies):
            return
        service = self._project.compose["services"][self._service]
        if parent or as_bool(service.get("read_only"), f"services.{self._service}.read_only"):
            reason = f"it is inside the mount {parent}" if parent else "the service's file system is read-only"
            raise CliError(
                f"cannot copy {copy.source} to {copy.target}, because {reason}: mount its directory at another path instead"
            )

    def _mount_targets(self) -> list[str]:
        tmpfs = self._project.compose["services"][self._service].get("tmpfs")
        paths = [entry.partition(":")[0] for entry in as_str_list(tmpfs, f"services.{self._service}.tmpfs")]
        return [*map(_target, self.mounts), *map(posixpath.normpath, paths)]


def _target(mount: Mount) -> str:
    return posixpath.normpath(str(mount.get("target", "")))


def _service_mounts(compose: MergedComposeFiles, service: str) -> list[Mount]:
    where = f"services.{service}.volumes"
    entries = as_list(compose["services"][service].get("volumes"), where)
    return [expand_short_mount_syntax(entry, where) for entry in entries]


def _find_file_binds(compose: MergedComposeFiles) -> Iterator[_FileBind]:
    for service in compose["services"]:
        for mount in _service_mounts(compose, service):
            source = as_str(mount.get("source"), f"services.{service}.volumes")
            if mount.get("type") == "bind" and source:
                path = Path(compose.resolve_path(source))
                is_project_path = not source.startswith("/") or path.is_relative_to(compose.directory)
                yield _FileBind(service, mount, path, is_project_path)
