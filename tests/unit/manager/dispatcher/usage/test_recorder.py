"""Tests, in virtual time, the recorder that keeps a week of usage reports."""

from pathlib import Path

from common.protocol.wire import RouteSample, Usage, UsageSample
from manager.dispatcher.usage.points import (
    DAY,
    HOUR,
    SAMPLE_INTERVAL,
    UsagePoint,
    resample_points,
    rescale_last_usage_point,
)
from manager.dispatcher.usage.recorder import UsageRecorder

NOW = 20_000 * DAY


class Clock:
    def __init__(self) -> None:
        self.now = float(NOW)

    def __call__(self) -> float:
        return self.now


def usage_report(at: float, **services: UsageSample) -> Usage:
    return Usage(at=int(at) // SAMPLE_INTERVAL * SAMPLE_INTERVAL, node=(1.0, 10, 100), services=services)


def flush(recorder: UsageRecorder, until: float) -> None:
    recorder._write(recorder._take_unwritten(int(until)))


async def test_reports_are_deduplicated_per_node_and_summed(tmp_path: Path) -> None:
    recorder = UsageRecorder(tmp_path / "usage", Clock())
    for node in ("a", "b", "a"):
        recorder.add_report(node, usage_report(NOW, web=(0.5, 100, 7)))
    recorder.add_report("late", usage_report(NOW - 2 * DAY, web=(9.0, 9, 9)))
    (point,) = await recorder.read(0, SAMPLE_INTERVAL)
    assert point == UsagePoint(
        NOW, SAMPLE_INTERVAL, {"web": (1.0, 200, 14)}, {"a": (1.0, 10, 100), "b": (1.0, 10, 100)}
    )
    assert [filtered.nodes for filtered in await recorder.read(0, SAMPLE_INTERVAL, frozenset({"web"}))] == [{}]
    assert await recorder.read(NOW + SAMPLE_INTERVAL, SAMPLE_INTERVAL) == []


async def test_history_older_than_a_week_is_deleted(tmp_path: Path) -> None:
    clock, directory = Clock(), tmp_path / "usage"
    recorder = UsageRecorder(directory, clock)
    for _ in range(10 * DAY // SAMPLE_INTERVAL):
        recorder.add_report("a", usage_report(clock.now, web=(1.0 if clock.now % HOUR else 13.0, 12, 12)))
        clock.now += SAMPLE_INTERVAL
        flush(recorder, clock.now)
    assert len([*directory.iterdir()]) == 7
    restarted = UsageRecorder(directory, clock)
    hours = await restarted.read(int(clock.now) - 7 * DAY, HOUR)
    assert {(round(point.services["web"][0], 3), *point.services["web"][1:]) for point in hours} == {(2.0, 12, 12)}
    assert len(hours) == 7 * 24
    fine = await restarted.read(int(clock.now) - DAY, SAMPLE_INTERVAL)
    assert len(fine) == DAY // SAMPLE_INTERVAL
    assert max(point.services["web"][0] for point in fine) == 13.0


async def test_restarted_recorder_does_not_double_count(tmp_path: Path) -> None:
    clock, directory = Clock(), tmp_path / "usage"
    recorder = UsageRecorder(directory, clock)
    recorder.add_report("a", usage_report(NOW, web=(1.0, 1, 1)))
    flush(recorder, NOW + SAMPLE_INTERVAL)
    with open(directory / str(NOW // DAY), "ab") as file:
        file.write(b'[1728000000,300,{"web":[1.0,')
    restarted = UsageRecorder(directory, clock)
    await restarted.load_recent_reporting_nodes()
    restarted.add_report("a", usage_report(NOW, web=(1.0, 1, 1)))
    restarted.add_report("b", usage_report(NOW, web=(1.0, 1, 1)))
    assert [point.services for point in await restarted.read(0, SAMPLE_INTERVAL)] == [{"web": (2.0, 2, 2)}]


async def test_requests_keep_their_interval_and_are_summed_by_downsampling(tmp_path: Path) -> None:
    clock = Clock()
    recorder = UsageRecorder(tmp_path, clock)
    history = {at: {"shop": RouteSample(3, 1, {5: 2, 800: 1})} for at in (NOW, NOW + SAMPLE_INTERVAL)}
    for node in ("a", "b", "a"):
        recorder.add_report(node, Usage(at=NOW + HOUR, node=(0, 0, 0), history=history))
    flush(recorder, NOW + DAY)
    recorder._compact_files(NOW // DAY + 3)

    points = await UsageRecorder(tmp_path, clock).read(0, HOUR, frozenset({"shop"}))
    assert [point.routes for point in points] == [{"shop": RouteSample(12, 4, {5: 8, 800: 4})}, {}]


def test_incomplete_interval_is_averaged_over_its_elapsed_part() -> None:
    points = resample_points(
        [
            UsagePoint(NOW, SAMPLE_INTERVAL, {"web": (1.2, 120, 12)}),
            UsagePoint(NOW + SAMPLE_INTERVAL, SAMPLE_INTERVAL, {"web": (1.2, 120, 12)}),
        ],
        HOUR,
    )
    assert points == [UsagePoint(NOW, HOUR, {"web": (0.2, 20, 2)}, {})]
    assert rescale_last_usage_point(points, NOW + SAMPLE_INTERVAL + 1) == [
        UsagePoint(NOW, 2 * SAMPLE_INTERVAL, {"web": (1.2, 120, 12)}, {})
    ]
    assert rescale_last_usage_point(points, NOW + HOUR) == points
