"""A heartbeat acknowledgment renews the lease only after all earlier placements are applied, because a volume may have failed over."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

from common.protocol.wire import Assignments, Complete, Incremental
from tests.harness.leases import make_volume_placement
from worker.agent.session.assignment_processor import AssignmentProcessor
from worker.agent.session.assignments import AssignmentSet
from worker.agent.tasks.agent import TaskAgent
from worker.storage.fencing.lease import VolumeLease


async def test_placements_are_applied_before_later_heartbeat_acks(tmp_path: Path) -> None:
    calls: list[Any] = []

    def noop(*_: object, **__: object) -> None:
        pass

    lease = SimpleNamespace(
        set_desired=lambda placements, **_: calls.append([placement.primary for placement in placements]),
        record_leader_ack=calls.append,
        set_tasks=noop,
    )
    agent = SimpleNamespace(assign=noop, resend_statuses=noop)
    broken: Any = SimpleNamespace(set_desired=lambda *_, **__: 1 / 0)  # a failing consumer must not affect the lease
    assignment_set = AssignmentSet(tmp_path / "assignments")
    processor = AssignmentProcessor(
        assignment_set, cast(TaskAgent, agent), [broken], AsyncMock(), Mock(), cast(VolumeLease, lease)
    )
    assignment_set.begin_session()
    processor.receive(Complete(sequence=1, assignments=Assignments(homes={"v": make_volume_placement(node_id="b")})))
    processor.record_leader_ack(5.0)
    assert calls == []
    await processor._process()
    processor.record_leader_ack(6.0)
    assert calls == [["b"], 5.0, 6.0]

    processor.receive(Incremental(sequence=2, removed={"tasks": ["t1"]}))
    processor.record_leader_ack(7.0)
    assert calls[-1] == 7.0, "other assignments, which a stalled disk delays, hold back no renewal"

    processor.receive(Incremental(sequence=3, changed=Assignments(homes={"v": make_volume_placement(node_id="c")})))
    processor.record_leader_ack(8.0)
    assert calls[-1] == 7.0
