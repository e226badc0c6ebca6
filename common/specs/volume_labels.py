"""Parses a volume's replication and backup settings from the labels of its mounts, which Docker's clients can set too.

    shoal.copies=2   shoal.failover_after=60s   shoal.pause=off   shoal.pre_copy=COMMAND   shoal.post_copy=COMMAND
    shoal.every=5s   shoal.reprovision=on   shoal.backup="offsite every=6h last=8 daily=7"   (common/notation/backups.py)

The keys under a compose volume's `x-shoal` have the same names, except that `reprovision` is written as `empty: allowed` together
with `failover_after`. Specs hold the labels under their old names (common/notation/renamed.py). These labels are not applied to the
volume that a node creates.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from typing import Any

from common.model.service import ServiceSpec
from common.model.shared import Mount
from common.model.volume_placement import FAILOVER_NEVER, VolumePlacementSpec
from common.notation.backups import parse_backup_schedule
from common.notation.renamed import MOUNT_LABELS
from common.notation.units import parse_duration

LABEL_PREFIX = "shoal."
COPIES_LABEL = f"{LABEL_PREFIX}copies"
FAILOVER_AFTER_LABEL = MOUNT_LABELS.old_name(f"{LABEL_PREFIX}failover_after")
REPROVISION_LABEL = MOUNT_LABELS.old_name(f"{LABEL_PREFIX}reprovision")
MAX_VOLUME_REPLICAS = 7  # more replicas cost time without benefit
MIN_FAILOVER_AFTER = 15 * 10**9  # nanoseconds; nodes need this long to fence the writer
NEVER = "never"  # the `failover_after` of a volume with manual failover
MIN_SYNC_INTERVAL = 10**9  # nanoseconds


def volume_placement_labels(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in labels.items() if name in PLACEMENT_LABELS}


def mount_placement_labels(mount: Mount) -> dict[str, str]:
    return volume_placement_labels(mount.volume_options.labels) if mount.volume_options else {}


def has_failure_policy(labels: Mapping[str, str]) -> bool:
    """Return whether the user has chosen what happens to the volume when its node fails."""
    return COPIES_LABEL in labels or REPROVISION_LABEL in labels


def find_failover_labels(spec: ServiceSpec) -> dict[str, str]:
    """Return the replica count and failover timeout of the service's first replicated volume, or an empty dict."""
    container = spec.task_template.container_spec
    for mount in container.mounts if container else ():
        labels = mount_placement_labels(mount)
        if labels.get(COPIES_LABEL, "0") != "0":
            return {name: labels[name] for name in (COPIES_LABEL, FAILOVER_AFTER_LABEL) if name in labels}
    return {}


def parse_placement_spec(name: str, labels: Mapping[str, str]) -> VolumePlacementSpec:
    """Build a volume's spec from its labels. Raises ValueError."""
    fields = {key: _parse_label(key, labels[label]) for label, key in PLACEMENT_LABELS.items() if label in labels}
    return VolumePlacementSpec(name=name, **fields)


def _parse_label(key: str, text: str) -> Any:
    try:
        return _PARSERS[key](text)
    except ValueError as error:
        raise ValueError(f"{LABEL_PREFIX}{key}: {error}") from None


def _parse_replica_count(text: str) -> int:
    if not text.isascii() or not text.isdigit() or int(text) > MAX_VOLUME_REPLICAS:
        raise ValueError(f"must be an integer from 0 to {MAX_VOLUME_REPLICAS}, not {text!r}")
    return int(text)


def _parse_failover_after(text: str) -> int:
    if text == NEVER:
        return FAILOVER_NEVER
    try:
        duration = parse_duration(text)
    except ValueError as error:
        raise ValueError(
            f"{error}. This is the failover timeout; to run a command after each sync, use `post_copy`"
        ) from None
    if duration < MIN_FAILOVER_AFTER:
        raise ValueError(f"{text} is too short: the minimum is 15s, and a node takes about a minute to reboot")
    return duration


def _parse_sync_interval(text: str) -> int:
    if (duration := parse_duration(text)) < MIN_SYNC_INTERVAL:
        raise ValueError(f"{text} is too short: the minimum is 1s")
    return duration


def _parse_on_off(text: str) -> bool:
    if text not in ("on", "off"):
        raise ValueError(f"must be on or off, not {text!r}")
    return text == "on"


_PARSERS: dict[str, Callable[[str], Any]] = {
    "copies": _parse_replica_count,
    "every": _parse_sync_interval,
    "failover_after": _parse_failover_after,
    "pause": _parse_on_off,
    "pre_copy": shlex.split,
    "post_copy": shlex.split,
    "reprovision": _parse_on_off,
    "backup": parse_backup_schedule,
}
PLACEMENT_LABELS = {MOUNT_LABELS.old_name(f"{LABEL_PREFIX}{key}"): key for key in _PARSERS}  # stored label → spec field
