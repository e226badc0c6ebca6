"""Enforces size limits on user-supplied labels.

Labels added by the image or by Shoal do not count, since users cannot remove them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from common import limits
from common.compose.names import (
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    IMAGE_LABEL,
    PREVIEW_DEFAULTS_LABEL,
    RETAINS_DATA_LABEL,
    STACK_LABEL,
    VOLUMES_RENEWED_LABEL,
)
from common.compose.service_names import SERVICE_KEY_LABEL
from common.model.shared import EXTERNAL_LABEL, Mount

_INTERNAL_LABELS = (
    COMPOSE_MODE_LABEL,
    DEFAULT_RESTART_LABEL,
    EXTERNAL_LABEL,
    IMAGE_LABEL,
    PREVIEW_DEFAULTS_LABEL,
    RETAINS_DATA_LABEL,
    SERVICE_KEY_LABEL,
    STACK_LABEL,
    VOLUMES_RENEWED_LABEL,
)


def check_user_labels(labels: Mapping[str, str]) -> None:
    limits.check_label_limits({name: value for name, value in labels.items() if name not in _INTERNAL_LABELS})


def check_container_labels(labels: Mapping[str, str], mounts: Iterable[Mount]) -> None:
    for label_set in (labels, *(mount.volume_options.labels for mount in mounts if mount.volume_options)):
        check_user_labels(label_set)
