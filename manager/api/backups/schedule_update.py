"""Applies a partial update to the cluster's backup schedule. All functions are pure."""

from __future__ import annotations

from common.errors import InvalidArgument, VersionConflict
from common.model import BackupSchedule
from common.notation.backups import DEFAULT_BACKUP_INTERVAL, format_retention, parse_schedule_options
from common.protocol.cluster_recovery import UpdateBackupScheduleRequest


def apply_schedule_update(current: BackupSchedule | None, update: UpdateBackupScheduleRequest) -> BackupSchedule:
    """Return the changed schedule. Raises InvalidArgument or VersionConflict."""
    if current is None:
        if update.previous is not None:
            raise VersionConflict("the backup schedule was removed in the meantime: save again to create a new one")
        return _parse_update(update, "", DEFAULT_BACKUP_INTERVAL, "")

    updated = _parse_update(update, current.to, f"{current.every}ns", format_retention(current.keep))
    if not _expires_same_backups(current, updated) and not _expires_same_backups(current, update.previous):
        raise VersionConflict(
            f"the backup schedule was changed in the meantime, and now keeps {format_retention(current.keep) or 'all backups'} "
            f"in {current.to}: review the settings and save again",
            field="Keep",
        )
    return updated


def _expires_same_backups(schedule: BackupSchedule, other: BackupSchedule | None) -> bool:
    return other is not None and schedule.to == other.to and schedule.keep == other.keep


def _parse_update(update: UpdateBackupScheduleRequest, target: str, every: str, keep: str) -> BackupSchedule:
    """Parse the update, with the other arguments in place of the settings that it omits."""
    if update.to is not None:
        target = update.to
    if update.every is not None:
        every = update.every
    if update.keep is not None:
        keep = update.keep

    # Adding one setting at a time identifies the field at fault.
    _parse_field("To", target)
    _parse_field("Every", target, every)
    return _parse_field("Keep", target, every, keep)


def _parse_field(field: str, target: str, every: str = DEFAULT_BACKUP_INTERVAL, keep: str = "") -> BackupSchedule:
    try:
        return parse_schedule_options(target, every, [keep])
    except ValueError as error:
        raise InvalidArgument(str(error), field=field) from None
