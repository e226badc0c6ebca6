"""Tests what a primary reports about the replicas that fall behind."""

from datetime import datetime, timedelta

import pytest
from msgspec.structs import replace

from common.model import EPOCH, VolumeState
from common.model.volume_placement import ReplicaLag
from tests.harness.leases import make_volume_placement
from worker.disk.hangs import MAX_DISK_STALL, PROBE_INTERVAL
from worker.storage.replication.change_check import DirectoryTreeSignature
from worker.storage.replication.lag import LAG_POLL_INTERVAL, ReplicaLagTracker

IDLE = DirectoryTreeSignature(1, 1)


class Primary:
    def __init__(self) -> None:
        self.now = 100.0
        self.placement = make_volume_placement()
        self.lags = ReplicaLagTracker()
        self.lags.set_placement(self.placement, self.now, self.wall_time)
        self.report_count = 0

    @property
    def wall_time(self) -> datetime:
        return EPOCH + timedelta(seconds=self.now)

    def sync(self, signature=None) -> None:
        self.lags.record_attempt(["b"], self.now)
        self.lags.record_success(["b"], self.now, signature)

    def wait(self, seconds: float, unreachable=(), failed=(), signature=None) -> None:
        for _ in range(int(seconds / LAG_POLL_INTERVAL)):
            self.now += LAG_POLL_INTERVAL
            self.report_count += self.lags.update(
                self.placement,
                self.now,
                self.wall_time,
                unreachable=unreachable,
                failed=failed,
                signature=signature,
            )

    def fail(self, seconds: float, **conditions) -> None:
        self.lags.record_attempt(["b"], self.now)
        self.wait(seconds, failed=["b"], **conditions)


@pytest.fixture
def primary() -> Primary:
    primary = Primary()
    primary.sync()
    return primary


def test_replica_is_reported_until_its_first_sync() -> None:
    primary = Primary()
    assert primary.lags.report == {"b": ReplicaLag(at=primary.wall_time)}

    primary.sync()
    assert primary.lags.report == {}


def test_idle_volume_costs_no_report(primary: Primary) -> None:
    for _ in range(10):
        primary.wait(60)
        assert not primary.lags.needs_signature(primary.placement, primary.now)
        primary.sync(IDLE)
    assert primary.report_count == 0


def test_unreachable_replica_is_reported_after_a_delay_and_until_it_syncs(primary: Primary) -> None:
    primary.fail(10, unreachable=["b"])
    assert primary.lags.report == {}

    primary.fail(5, unreachable=["b"])
    assert primary.lags.report == {"b": ReplicaLag(at=primary.wall_time, is_failing=True, is_unreachable=True)}

    primary.sync()
    assert primary.lags.report == {}


def test_errors_count_only_once_they_have_outlasted_a_failure_of_the_own_disk(primary: Primary) -> None:
    primary.fail(MAX_DISK_STALL + 2 * PROBE_INTERVAL)
    assert not primary.lags.report["b"].is_failing

    primary.fail(PROBE_INTERVAL)
    assert primary.lags.report["b"].is_failing
    assert not primary.lags.report["b"].is_unreachable


def test_lag_is_reported_if_no_sync_even_starts(primary: Primary) -> None:
    primary.wait(185)
    assert primary.lags.report == {"b": ReplicaLag(at=primary.wall_time)}


def test_unchanged_volume_has_no_lag_until_its_next_write(primary: Primary) -> None:
    primary.sync(IDLE)
    primary.fail(600, unreachable=["b"], signature=IDLE)
    assert primary.lags.needs_signature(primary.placement, primary.now)
    assert primary.lags.report["b"].at == EPOCH

    primary.fail(5, unreachable=["b"], signature=DirectoryTreeSignature(2, 2))
    assert primary.lags.report["b"].at == primary.wall_time


def test_long_failure_is_reported_less_and_less_often(primary: Primary) -> None:
    primary.fail(86400, unreachable=["b"])
    assert primary.report_count < 100
    assert primary.wall_time - primary.lags.report["b"].at < timedelta(days=0.1)


def test_dropped_replica_is_reported_for_as_long_as_its_node_has_the_data(primary: Primary) -> None:
    primary.fail(100, unreachable=["b"])
    primary.placement = replace(primary.placement, replicas=[], states={"b": VolumeState(epoch=1)})
    primary.lags.set_placement(primary.placement, primary.now, primary.wall_time)
    primary.wait(100)
    assert primary.wall_time - primary.lags.report["b"].at <= timedelta(seconds=20)
    assert primary.lags.report["b"].is_failing

    primary.lags.set_placement(replace(primary.placement, states={}), primary.now, primary.wall_time)
    assert primary.lags.report == {}
