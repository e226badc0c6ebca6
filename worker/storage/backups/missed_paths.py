"""Finds the paths below a volume's mount that its backup misses (common/specs/inner_volumes.py)."""

from __future__ import annotations

from collections.abc import Sequence

from common.specs.inner_volumes import find_outer_mount
from worker.engine.container.container import TASK_LABEL, Container
from worker.engine.spec.mounts import MOUNT_PATH_LABEL


def find_missed_paths(name: str, writers: Sequence[Container]) -> list[str]:
    """Return the paths at which the volume's current tasks, or else its last one, have a volume that only their image declares."""
    tasks = sorted((writer for writer in writers if TASK_LABEL in writer.labels), key=lambda task: task.record.created)
    current = [task for task in tasks if task.running] or tasks[-1:]

    paths = set()
    for container in current:
        for point in container.record.mounts:
            is_anonymous = point.anonymous or MOUNT_PATH_LABEL in point.labels
            outer = find_outer_mount(container.host_config.mounts, point.destination) if is_anonymous else None
            if outer is not None and outer.source == name:
                paths.add(point.destination)
    return sorted(paths)
