"""Evaluates cron schedules in a time zone.

Daylight saving time is handled as in cron. If the clock skips a scheduled time, the job runs right after the change. If the clock
repeats that time, the job runs once. Schedules whose minute or hour field starts with `*` follow elapsed time instead,
and so do intervals such as `@every 90m`, which are counted from the Unix epoch.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from itertools import count

from common.errors import InvalidArgument
from common.model import EPOCH, SECOND
from common.model.service import Schedule
from common.notation.units import parse_duration

_CRON_ALIASES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_INTERVAL_PREFIX = "@every"
_MAX_INTERVAL_HOURS = 366 * 24


def is_interval_schedule(schedule: Schedule) -> bool:
    return schedule.cron.lower().split()[:1] == [_INTERVAL_PREFIX]


def has_fixed_times(schedule: Schedule) -> bool:
    """Return whether the schedule names its times of day. An interval does not, nor does a `*` in the minute or hour field."""
    if is_interval_schedule(schedule):
        return False
    minute, hour = _expand_alias(schedule).split()[-5:-3]
    return not minute.startswith("*") and not hour.startswith("*")


def validate_cron_schedule(schedule: Schedule) -> None:
    """Raise InvalidArgument if the time zone or the expression is invalid, or the schedule never fires."""
    from zoneinfo import ZoneInfoNotFoundError

    from cronsim import CronSimError

    try:
        _zone(schedule.timezone)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise InvalidArgument(f"unknown time zone {schedule.timezone!r}: use a name such as Europe/Berlin") from None
    try:
        first_run = next_scheduled_time(schedule, EPOCH)
    except CronSimError as error:
        hint = f"use a five-field cron expression such as '0 3 * * *', '@every DURATION' or one of {', '.join(_CRON_ALIASES)}"
        raise InvalidArgument(f"invalid schedule {schedule.cron!r}: {str(error).lower()}; {hint}") from None
    if first_run is None:
        raise InvalidArgument(f"invalid schedule {schedule.cron!r}: it never matches any date")


@lru_cache(maxsize=1000)
def next_scheduled_time(schedule: Schedule, after: datetime) -> datetime | None:
    return next((moment for moment in _iter_scheduled_times(schedule, after) if moment > after), None)


def last_scheduled_time(schedule: Schedule, since: datetime, now: datetime) -> datetime:
    """Return the most recent scheduled time up to `now`. `since` is a scheduled time and the lower bound."""
    before = (
        moment for moment in _iter_scheduled_times(schedule, now.replace(microsecond=1), reverse=True) if moment <= now
    )
    return max(since, next(before, since))


def _iter_scheduled_times(schedule: Schedule, start: datetime, *, reverse: bool = False) -> Iterator[datetime]:
    """Iterate over the scheduled times in UTC, because datetimes in the same zone would compare by wall clock time."""
    from cronsim import CronSim  # imported lazily, because most clusters have no schedules

    if is_interval_schedule(schedule):
        interval = _parse_interval(schedule.cron)
        return (EPOCH + interval * number for number in count((start - EPOCH) // interval, -1 if reverse else 1))
    cron = _expand_alias(schedule)
    zone = _zone(schedule.timezone)
    # cronsim handles daylight saving time only for five fields, so it finds the minutes, and the seconds are added here.
    seconds = sorted(CronSim(cron, start).seconds, reverse=reverse)
    start = start if reverse else start - timedelta(minutes=1)
    minutes = CronSim(" ".join(cron.split()[-5:]), start.astimezone(zone), reverse)
    return (minute.astimezone(UTC) + timedelta(seconds=second) for minute in minutes for second in seconds)


def _expand_alias(schedule: Schedule) -> str:
    return _CRON_ALIASES.get(schedule.cron.strip().lower(), schedule.cron)


def _parse_interval(cron: str) -> timedelta:
    """Parse an expression such as `@every 1h30m`. Raises InvalidArgument."""
    try:
        seconds, fraction = divmod(parse_duration(cron.strip()[len(_INTERVAL_PREFIX) :].strip()), SECOND)
    except ValueError:
        seconds = fraction = 0
    if fraction or not 0 < seconds <= _MAX_INTERVAL_HOURS * 3600:
        raise InvalidArgument(
            f"invalid schedule {cron!r}: use an interval in whole seconds from 1s to {_MAX_INTERVAL_HOURS}h, such as '@every 1h30m'"
        )
    return timedelta(seconds=seconds)


def _zone(name: str) -> tzinfo:
    from zoneinfo import ZoneInfo  # imported lazily, because most clusters have no schedules

    return ZoneInfo(name or "UTC")
