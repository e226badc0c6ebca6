"""Checks the advice about retention policies against the code that deletes backups."""

import re
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from itertools import accumulate
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from common.model import SECOND, BackupSchedule
from common.notation.backups import RETENTION_PERIODS, parse_backup_schedule
from common.retention_advice import RECOMMENDED_HISTORY, can_delete_second_newest, recommend_retention
from worker.storage.backups.retention import select_expired_snapshots
from worker.storage.backups.snapshots import BackupSnapshot

ROOT = Path(__file__).parents[3]
START = datetime(2026, 3, 4, 12, 5, tzinfo=UTC)
TAG = "cluster-prod"
POLICIES = st.dictionaries(st.sampled_from(RETENTION_PERIODS), st.integers(1, 4))
GAPS = st.lists(st.timedeltas(timedelta(seconds=1), timedelta(days=400)), min_size=1, max_size=12)


def take_backups(keep: dict[str, int], gaps: Iterable[timedelta]) -> tuple[list[datetime], list[datetime]]:
    """Apply the policy after each backup. Return the times of all backups, and of the remaining ones."""
    times = [START + elapsed for elapsed in accumulate(gaps, initial=timedelta())]
    remaining: list[BackupSnapshot] = []
    for time in times:
        remaining.append(BackupSnapshot(id=time.isoformat(), volume="data", node="n", time=time, tags=[TAG]))
        expired = select_expired_snapshots(remaining, TAG, keep)
        remaining = [snapshot for snapshot in remaining if snapshot.id not in expired]
    return times, [snapshot.time for snapshot in remaining]


@given(POLICIES, GAPS)
def test_second_newest_backup_is_deleted_only_if_the_policy_is_reported(
    keep: dict[str, int], gaps: list[timedelta]
) -> None:
    taken, remaining = take_backups(keep, gaps)
    assert taken[-2] in remaining or can_delete_second_newest(BackupSchedule(keep=keep))


@given(POLICIES)
def test_reported_policy_deletes_the_second_newest_of_two_close_backups(keep: dict[str, int]) -> None:
    taken, remaining = take_backups(keep, [timedelta(days=1), timedelta(minutes=1)])
    assert (taken[-2] not in remaining) == can_delete_second_newest(BackupSchedule(keep=keep))


@given(POLICIES, st.integers(2, 100))
def test_recommended_policy_keeps_all_backups_of_two_days(keep: dict[str, int], hours: int) -> None:
    schedule = recommend_retention(BackupSchedule(every=hours * 3600 * SECOND, keep=keep))
    taken, remaining = take_backups(schedule.keep, [timedelta(hours=hours)] * 30)
    assert {time for time in taken if taken[-1] - time < timedelta(days=2)} <= {*remaining}
    assert not can_delete_second_newest(schedule)


def test_manual_suggests_only_policies_that_keep_two_days() -> None:
    manual = "\n".join(page.read_text() for page in (ROOT / "README.md", *ROOT.glob("docs/**/*.md")))
    examples = re.findall(r"every[:= ]+(\d\w+),? (?:keep: \{|--keep )?((?:[a-z]+(?:: |=)\d+[, ]*)+)", manual)
    assert examples
    for every, keep in examples:
        rules = keep.replace(": ", "=").replace(",", " ")
        schedule = parse_backup_schedule(f"offsite every={every} {rules}")
        assert schedule.keep.get("last", 0) * schedule.every >= RECOMMENDED_HISTORY, (every, keep)
