"""Tests the network doctor's counters."""

from typing import Any

import pytest

from worker.network.checks import Check, Facts, Resource
from worker.network.doctor import doctor
from worker.network.doctor.doctor import NetworkDoctor


async def test_differences_remaining_after_repair_are_counted_until_fixed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(doctor, "RECHECK_DELAY", 0)
    bridge, address = Resource("app", "bridge br0"), Resource("app", "address 10.0.0.1")
    wanted: Facts = {bridge: "up", address: "set"}
    there: Facts = {}
    repairs: list[Facts] = [{bridge: "up"}, wanted]

    async def observe() -> Facts:
        return there

    async def repair() -> None:
        there.update(repairs.pop(0))

    check = Check(name="bridge br0", desired=lambda: wanted, repair=repair, fetch=observe)
    threads: Any = None
    made = NetworkDoctor(threads, [lambda: [check]])
    await made.run_checks()
    assert made.unrepaired_count == 0  # no repair attempted yet
    await made.run_checks(repair=True)
    assert (made.unrepaired_count, made.repairs["bridge"]) == (1, 1)
    await made.run_checks(repair=True)
    assert (made.unrepaired_count, made.repairs["bridge"]) == (0, 2)
