"""Tests when a node renews its certificate."""

import time
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

import common.aio.timeouts
from common.identity import NodeIdentityFile
from common.settings import DaemonSettings
from tests.harness.identities import RootIssuer
from tests.harness.manager import manager
from tests.harness.serving import background_tasks
from tests.harness.wait import eventually
from worker.membership import membership as module
from worker.membership.membership import MIN_RENEWAL_INTERVAL, NodeMembership


@pytest.mark.parametrize(
    ("lifetime", "minimum"), [(timedelta(days=90), 86400), (timedelta(seconds=30), MIN_RENEWAL_INTERVAL)]
)
def test_backdated_certificate_does_not_cause_a_renewal_loop(
    tmp_path: Path, lifetime: timedelta, minimum: float
) -> None:
    """The test certificates are backdated by two days."""
    no_child: Any = None
    identity = RootIssuer().identity("node1", life=lifetime)
    membership = NodeMembership(
        DaemonSettings(root=tmp_path, state=tmp_path), NodeIdentityFile(tmp_path), identity, no_child
    )
    remaining = membership._seconds_until_renewal()
    assert remaining is not None
    assert remaining >= minimum


async def test_certificate_is_renewed_after_the_clock_jumps_forward(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    offset, clock_reads = 0.0, 0

    def clock() -> float:
        nonlocal clock_reads
        clock_reads += 1
        return time.time() + offset

    monkeypatch.setattr(module, "time", SimpleNamespace(time=clock))
    monkeypatch.setattr(common.aio.timeouts, "CLOCK_POLL_INTERVAL", 0.01)
    child: Any = SimpleNamespace(update=lambda identity: None)
    (tmp_path / "swarm").mkdir()
    async with manager() as server:
        identity = replace(await server.join(), managers=[server.address])
        node = NodeMembership(
            DaemonSettings(root=tmp_path, state=tmp_path), NodeIdentityFile(tmp_path), identity, child
        )
        async with background_tasks(node.run()):
            await eventually(lambda: clock_reads > 10)
            assert node.identity.certificate == identity.certificate, "renewal is not due yet"
            offset = 60 * 86400
            await eventually(lambda: node.identity.certificate != identity.certificate)
