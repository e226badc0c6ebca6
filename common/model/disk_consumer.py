"""Describes what takes the most space on a disk that is nearly full."""

from __future__ import annotations

from common.model.base import Spec

CONTAINER, LOG, VOLUME = "container", "log", "volume"


class DiskConsumer(Spec, frozen=True, kw_only=True):
    """Identifies a container's own files, a container's log, or a volume.

    - `name`: of the container or the volume.
    - `service`: the service whose task has the container, or mounts the volume.
    - `task_id`: set for the files of a task's container.
    - `path`: set for a log.
    - `size`: bytes, rounded so that it rarely changes. `files` takes its place if the disk is short of inodes.
    """

    kind: str
    name: str
    service: str = ""
    task_id: str = ""
    path: str = ""
    size: int = 0
    files: int = 0
