"""Implements the container side of a copy: stat, download and upload."""

from __future__ import annotations

import base64
import json
import posixpath
from collections.abc import Iterable
from typing import Any, NamedTuple

from cli.api.client import DaemonClient
from cli.api.errors import ApiError, CliError
from cli.api.response import DaemonResponse
from cli.api.urls import object_path
from cli.copy.paths import CopyPath, PathExistence

_MODE_DIR, _MODE_SYMLINK = 1 << 31, 1 << 27  # Go's os.FileMode
_MAX_LINKS = 40


class PathStat(NamedTuple):
    """Holds the daemon's stat result for a path in a container."""

    mode: int
    link: str

    @property
    def is_dir(self) -> bool:
        return bool(self.mode & _MODE_DIR)


def stat_container_path(client: DaemonClient, target: CopyPath) -> PathStat:
    """Stat a path in a container. Raises ApiError (404) if it does not exist."""
    path = object_path("containers", target.container, "archive")
    with client.stream("HEAD", path, query={"path": target.path}) as response:
        return _parse_stat_header(response)


def _parse_stat_header(response: DaemonResponse) -> PathStat:
    try:
        raw = json.loads(base64.b64decode(response.headers["x-docker-container-path-stat"]))
    except (KeyError, ValueError):
        raise CliError("the daemon's response has no valid X-Docker-Container-Path-Stat header") from None
    return PathStat(int(raw["mode"]), raw.get("linkTarget") or "")


def resolve_container_copy_target(client: DaemonClient, target: CopyPath) -> tuple[CopyPath, PathExistence]:
    """Follow symlinks at a target in the container, and return the final path and its kind."""
    for _ in range(_MAX_LINKS):
        try:
            stat = stat_container_path(client, target)
        except ApiError as error:
            if error.status != 404:
                raise
            return target, PathExistence(exists=False)
        if not stat.mode & _MODE_SYMLINK:
            return target, PathExistence(exists=True, is_dir=stat.is_dir)
        target = _resolve_link(target, stat.link)
    raise CliError(f"too many levels of symbolic links: {target.path}")


def follow_container_symlink(client: DaemonClient, source: CopyPath) -> CopyPath:
    """Return the path that a symlink in the container points to, or `source` if it is not a symlink."""
    stat = stat_container_path(client, source)
    return _resolve_link(source, stat.link) if stat.mode & _MODE_SYMLINK else source


def _resolve_link(source: CopyPath, link: str) -> CopyPath:
    return source._replace(path=posixpath.normpath(posixpath.join(posixpath.dirname(source.path.rstrip("/")), link)))


def download_archive(
    client: DaemonClient, source: CopyPath, *, sparse: bool = False
) -> tuple[DaemonResponse, PathStat]:
    """Return the open archive stream of a path, and its stat result. With `sparse`, the daemon may omit holes in files."""
    query = {"path": source.path, "sparse": sparse or None}
    response = client.stream("GET", object_path("containers", source.container, "archive"), query=query)
    return response, _parse_stat_header(response)


def upload_archive(
    client: DaemonClient, container: str, directory: str, archive: Iterable[bytes], *, owners: bool
) -> None:
    query: dict[str, Any] = {"path": directory, "noOverwriteDirNonDir": True, "copyUIDGID": owners or None}
    path = object_path("containers", container, "archive")
    with client.stream("PUT", path, query=query, body=archive, content_type="application/x-tar") as response:
        response.read()
