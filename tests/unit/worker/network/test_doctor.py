"""Tests the network doctor's counters."""

from typing import Any

import pytest

from worker.network.checks import CheckedNetworkResource, Facts, NetworkDriftCheck
from worker.network.doctor import doctor
from worker.network.doctor.doctor import NetworkDoctor


async def test_differences_remaining_after_repair_are_counted_until_fixed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(doctor, "RECHECK_DELAY", 0)
    bridge, address = CheckedNetworkResource("app", "bridge br0"), CheckedNetworkResource("app", "address 10.0.0.1")
    desired: Facts = {bridge: "up", address: "set"}
    observed: Facts = {}
    repairs: list[Facts] = [{bridge: "up"}, desired]

    async def observe() -> Facts:
        return observed

    async def repair() -> None:
        observed.update(repairs.pop(0))

    check = NetworkDriftCheck(name="bridge br0", desired=lambda: desired, repair=repair, fetch=observe)
    threads: Any = None
    network_doctor = NetworkDoctor(threads, [lambda: [check]])
    await network_doctor.run_checks()
    assert network_doctor.unrepaired_count == 0  # no repair attempted yet
    await network_doctor.run_checks(repair=True)
    assert (network_doctor.unrepaired_count, network_doctor.repairs["bridge"]) == (1, 1)
    await network_doctor.run_checks(repair=True)
    assert (network_doctor.unrepaired_count, network_doctor.repairs["bridge"]) == (0, 2)
