"""A heartbeat acknowledgment renews the lease only after all earlier assignments are applied, because a volume may have failed over."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from common.protocol.wire import Assignments, Complete
from tests.unit.worker.storage.fencing.test_deadlines import make_volume_placement
from worker.agent.agent import Agent
from worker.agent.assignment_processor import AssignmentProcessor
from worker.agent.assignments import AssignmentSet
from worker.agent.service_networks import ServiceNetworks
from worker.storage.fencing.lease import VolumeLease


async def test_placements_are_applied_before_later_heartbeat_acks(tmp_path: Path) -> None:
    happened: list[Any] = []

    def noop(*_: object, **__: object) -> None:
        pass

    lease = SimpleNamespace(
        set_desired=lambda homes: happened.append([each.primary for each in homes]), record_leader_ack=happened.append
    )
    agent, services = SimpleNamespace(assign=noop, resend_statuses=noop), SimpleNamespace(update=noop)
    assigned = AssignmentSet(tmp_path / "assignments")
    intake = AssignmentProcessor(
        assigned,
        cast(Agent, agent),
        cast(ServiceNetworks, services),
        noop,
        noop,
        noop,
        lease=cast(VolumeLease, lease),
    )
    assigned.begin_session()
    intake.receive(Complete(sequence=1, assignments=Assignments(homes={"v": make_volume_placement(node_id="b")})))
    intake.record_leader_ack(5.0)
    assert happened == []
    await intake._process()
    intake.record_leader_ack(6.0)
    assert happened == [["b"], 5.0, 6.0]
