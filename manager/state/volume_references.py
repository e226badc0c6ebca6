"""Finds the services that reference a volume, whether or not they currently have tasks."""

from __future__ import annotations

import glob
import re
from fnmatch import fnmatchcase

from common.model import Service
from common.specs.volume_labels import SLOT_TEMPLATE
from manager.store.base import StoreView
from manager.store.indices import TEMPLATE_KEY

_PLACEHOLDER = re.compile(r"\{\{[^{}]*\}\}")
_SERVICE_NAME = re.compile(r"\{\{\s*\.Service\.Name\s*\}\}")
_PER_TASK = re.compile(r"\.Task\.(ID|Name)\b")


def find_referencing_services(view: StoreView, volume: str) -> list[Service]:
    """Return the services that mount the volume, including those that are stopped or scaled to zero."""
    templated = (
        service for service in view.find(Service, "volume", TEMPLATE_KEY) if _matches_template(service, volume)
    )
    return [service for service in (*view.find(Service, "volume", volume), *templated) if not service.pending_delete]


def _matches_template(service: Service, volume: str) -> bool:
    """Return whether a future task could mount the volume. Names that are unique to one task are never reused."""
    container, mode = service.spec.task_template.container_spec, service.spec.mode
    for mount in container.mounts if container else ():
        if mount.type == "volume" and not _PER_TASK.search(mount.source):
            pattern = _SERVICE_NAME.sub(service.spec.name, glob.escape(mount.source))
            if not (mode.global_ or mode.global_job):  # the slot of a global task is its node ID
                pattern = SLOT_TEMPLATE.sub("[0-9]*", pattern)
            if fnmatchcase(volume, _PLACEHOLDER.sub("*", pattern)):
                return True
    return False
