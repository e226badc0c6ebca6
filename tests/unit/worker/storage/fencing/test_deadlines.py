"""A primary stops writing to a volume five seconds before any replica can be promoted."""

import pytest
from msgspec.structs import replace

from common.model import SECOND, VolumePlacement, VolumePlacementSpec
from worker.storage.fencing.deadlines import LeaseClock, lease_duration, select_leased_volumes, stop_signal_delay


def make_volume_placement(
    name: str = "data", node_id: str = "a", copies: tuple[str, ...] = ("b",), after: int = 60
) -> VolumePlacement:
    return VolumePlacement(
        id=name, spec=VolumePlacementSpec(name=name, failover_after=after * SECOND), primary=node_id, replicas=[*copies]
    )


def test_only_local_primaries_with_replicas_need_a_lease() -> None:
    homes = {
        each.spec.name: each
        for each in (
            make_volume_placement("mine"),
            make_volume_placement("theirs", "b", ("a",)),
            make_volume_placement("single", copies=()),
        )
    }
    assert [*select_leased_volumes(homes, "a")] == ["mine"]


@pytest.mark.parametrize(
    ("after", "grace", "stop", "end"), [(60, 10, 45, 55), (60, 300, 27.5, 55), (15, 10, 5, 10), (60, -1, 27.5, 55)]
)
def test_stop_grace_period_is_capped_at_half_of_the_lease(after: int, grace: int, stop: float, end: float) -> None:
    whole = lease_duration([make_volume_placement(after=after), make_volume_placement(after=600)])
    assert (stop_signal_delay(whole, grace), whole) == (stop, end)


def test_lease_starts_at_last_acked_heartbeat_or_peer_grant() -> None:
    known, data, more = LeaseClock(), make_volume_placement(), make_volume_placement("more")
    assert known.lease_start([data]) == 0
    known.last_acked_heartbeat = 110.0
    assert known.lease_start([data, more]) == 110
    known.record_promises(data, 130.0)
    assert (known.lease_start([data]), known.lease_start([data, more])) == (130, 110)
    known.last_acked_heartbeat = 140.0
    assert known.lease_start([data]) == 140


def test_peer_grant_is_valid_only_for_its_epoch() -> None:
    known = LeaseClock(100.0)
    known.record_promises(make_volume_placement(), 130.0)
    assert known.lease_start([replace(make_volume_placement(), epoch=3)]) == 100
