"""Tests how the interval and the cost of syncs determine when the next one starts."""

import pytest

from common.model import VolumePlacementSpec
from common.specs.volume_labels import parse_placement_spec
from worker.storage.replication.schedule import VolumeSyncCost, VolumeSyncSchedule

DEFAULT, WITH_HOOK = VolumePlacementSpec(), VolumePlacementSpec(pre_copy=["dump"])


def every(interval: str) -> VolumePlacementSpec:
    return parse_placement_spec("data", {"shoal.every": interval})


def intervals_after(spec: VolumePlacementSpec, costs: list[VolumeSyncCost | None]) -> list[float]:
    """Run each sync when it is due, and return the interval that follows it. None stands for a failure."""
    schedule, now, intervals = VolumeSyncSchedule(), 0.0, []
    for cost in costs:
        if cost is None:
            schedule.record_failure(spec, now, now + 0.2, VolumeSyncCost())
        else:
            schedule.record_success(spec, now, now + 0.2, cost, is_idle=False)
        intervals.append(schedule.next_start(spec) - now)
        now += intervals[-1]
    return intervals


@pytest.mark.parametrize(
    ("spec", "cost", "interval"),
    [
        (DEFAULT, VolumeSyncCost(frozen_seconds=0.04, cpu_seconds=0.08, has_shadows=True), 1),
        (DEFAULT, VolumeSyncCost(cpu_seconds=0.3, has_shadows=True), 3),
        (DEFAULT, VolumeSyncCost(changed_bytes=700_000), 1),
        (DEFAULT, VolumeSyncCost(changed_bytes=20_000_000), 5),
        (DEFAULT, VolumeSyncCost(queued_seconds=0.8), 3),
        (DEFAULT, VolumeSyncCost(frozen_seconds=0.05, cpu_seconds=0.1), 2.5),
        (DEFAULT, VolumeSyncCost(frozen_seconds=2), 100),
        (DEFAULT, VolumeSyncCost(frozen_seconds=0.4, has_shadows=True), 4),
        (DEFAULT, VolumeSyncCost(frozen_seconds=2, has_shadows=True), 20),
        (DEFAULT, VolumeSyncCost(cpu_seconds=1), 20),
        (DEFAULT, VolumeSyncCost(cpu_seconds=1, has_shadows=True), 5),
        (DEFAULT, VolumeSyncCost(cpu_seconds=30), 60),
        (WITH_HOOK, VolumeSyncCost(hook_seconds=0.1), 60),
        (WITH_HOOK, VolumeSyncCost(hook_seconds=10), 200),
        (every("2s"), VolumeSyncCost(frozen_seconds=0.1, cpu_seconds=0.4), 2),
        (every("2s"), VolumeSyncCost(frozen_seconds=2), 20),
        (every("1h"), VolumeSyncCost(), 3600),
    ],
)
def test_interval_grows_with_the_cost(spec: VolumePlacementSpec, cost: VolumeSyncCost, interval: float) -> None:
    assert intervals_after(spec, [cost] * 10)[-1] == pytest.approx(interval)


@pytest.mark.parametrize(("busy_syncs", "slow_intervals"), [(2, 0), (3, 11)])
def test_busy_volume_returns_to_the_short_interval_after_a_quiet_minute(busy_syncs: int, slow_intervals: int) -> None:
    busy, quiet = VolumeSyncCost(changed_bytes=20_000_000), VolumeSyncCost(changed_bytes=1000)
    intervals = intervals_after(DEFAULT, [busy] * busy_syncs + [quiet] * 15)[busy_syncs:]
    assert intervals == pytest.approx([5] * slow_intervals + [1] * (15 - slow_intervals))


def test_one_slow_freeze_delays_the_next_sync_only_slightly() -> None:
    quick, slow = VolumeSyncCost(frozen_seconds=0.05), VolumeSyncCost(frozen_seconds=0.3)
    assert intervals_after(DEFAULT, [quick, slow, quick]) == [2.5, 5, 2.5]


def test_briefly_overloaded_node_keeps_the_interval_of_incremental_syncs() -> None:
    costs = [VolumeSyncCost(frozen_seconds=seconds, has_shadows=True) for seconds in (0.05, 1, 5, 0.5, 0.05)]
    assert intervals_after(DEFAULT, costs) == [1, 5, 5, 5, 5]


def test_busy_volume_spends_no_allowance_on_short_intervals() -> None:
    assert intervals_after(DEFAULT, [VolumeSyncCost(cpu_seconds=0.5, has_shadows=True)] * 3) == [5, 5, 5]


def test_idle_volume_returns_to_the_longest_interval() -> None:
    schedule = VolumeSyncSchedule()
    assert schedule.interval_at(DEFAULT, 0) == 5

    schedule.record_success(DEFAULT, 0, 0.1, VolumeSyncCost(cpu_seconds=0.01), is_idle=False)
    schedule.record_success(DEFAULT, 1, 1.1, VolumeSyncCost(cpu_seconds=0.01), is_idle=True)
    assert [schedule.interval_at(DEFAULT, now) for now in (1, 2, 4, 8, 3600)] == [1, 2, 4, 5, 5]


def test_failing_replica_is_not_retried_every_second() -> None:
    schedule = VolumeSyncSchedule()
    schedule.record_success(DEFAULT, 0, 0.1, VolumeSyncCost(), is_idle=False)
    schedule.record_replica_failure()
    assert schedule.next_start(DEFAULT) == 5


def test_failures_back_off_until_a_sync_succeeds() -> None:
    assert intervals_after(DEFAULT, [*[None] * 6, VolumeSyncCost()]) == [5, 10, 20, 40, 60, 60, 1]
    assert intervals_after(every("1h"), [None, None, VolumeSyncCost()]) == [5, 10, 3600]


def test_reconnection_ends_the_backoff_and_the_cooldown_of_a_failed_sync() -> None:
    schedule = VolumeSyncSchedule()
    for started in range(0, 600, 100):
        schedule.record_failure(DEFAULT, started, started + 1, VolumeSyncCost(frozen_seconds=3))
    schedule.record_reconnection()
    assert schedule.cooldown_until < 0

    schedule.record_failure(DEFAULT, 510, 511, VolumeSyncCost())
    assert schedule.next_start(DEFAULT) == 515


def test_reconnection_ends_the_cooldown_even_if_another_replica_is_current() -> None:
    schedule = VolumeSyncSchedule()
    schedule.record_success(DEFAULT, 0, 3, VolumeSyncCost(frozen_seconds=2), is_idle=False)
    assert schedule.cooldown_until == 85
    schedule.record_reconnection()
    assert schedule.cooldown_until < 0


@pytest.mark.parametrize(("cpu_seconds", "idle_until"), [(None, 60), (0.1, 20), (5, 60)])
def test_idle_volume_is_rescanned_according_to_its_cost(cpu_seconds: float | None, idle_until: float) -> None:
    schedule = VolumeSyncSchedule()
    schedule.record_success(DEFAULT, 0, 1, VolumeSyncCost(cpu_seconds=cpu_seconds), is_idle=True)
    assert schedule.idle_until == pytest.approx(idle_until)
    schedule.record_success(WITH_HOOK, 0, 1, VolumeSyncCost(cpu_seconds=cpu_seconds), is_idle=True)
    assert schedule.idle_until < 0


def test_interval_below_a_second_is_rejected() -> None:
    with pytest.raises(ValueError, match=r"shoal\.every: 500ms is too short"):
        every("500ms")


def test_long_first_sync_does_not_delay_the_next() -> None:
    schedule = VolumeSyncSchedule()
    schedule.record_success(DEFAULT, 0, 720, VolumeSyncCost(cpu_seconds=100), is_idle=False)
    assert (schedule.next_start(DEFAULT), schedule.stretched_interval) == (725, 0)


def test_slow_incremental_sync_is_followed_promptly() -> None:
    schedule = VolumeSyncSchedule()
    schedule.record_success(DEFAULT, 0, 8, VolumeSyncCost(cpu_seconds=0.2, has_shadows=True), is_idle=False)
    assert schedule.next_start(DEFAULT) == 9


def test_stretched_interval_is_reported_while_syncs_stay_expensive() -> None:
    schedule = VolumeSyncSchedule()
    reported = []
    for frozen_seconds in (1, 1, 0.9, 2, 2, 0.05):
        schedule.record_success(DEFAULT, 0, 3, VolumeSyncCost(frozen_seconds), is_idle=False)
        reported.append(schedule.stretched_interval)
    assert reported == [0, 50, 50, 50, 100, 0]
