"""A node probes its backends only while it has no manager."""

import asyncio

import pytest

from common.protocol.wire import Assignments, Backend, ServiceEndpoint
from tests.harness import virtual_time
from worker.agent.session.backend_filter import HANDOVER_DELAY, POLL_INTERVAL, UnreachableBackendFilter
from worker.network.liveness.losses import TaskAddress

BRIEFLY = 2.5 * POLL_INTERVAL
BACKENDS = [Backend(task_id=name, address=name) for name in "ab"]
ENDPOINT = ServiceEndpoint(service_id="s", service_name="web", network_id="net", backends=BACKENDS)


class FakeNode:
    has_manager = True
    silent = ""
    ready = ""

    def set_desired(self, assignments: Assignments, *, confirmed: bool) -> None:
        self.ready = "".join(
            backend.address for backend in assignments.endpoints[ENDPOINT.id].backends if backend.ready
        )

    async def find_unreachable(self, tasks: set[TaskAddress]) -> set[TaskAddress]:
        return {task for task in tasks if task.address in self.silent}


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([(True, "a", BRIEFLY, "ab")], id="the manager decides"),
        pytest.param([(False, "a", BRIEFLY, "b"), (False, "", BRIEFLY, "ab")], id="a task returns"),
        pytest.param([(False, "ab", BRIEFLY, "ab")], id="no task responds"),
        pytest.param([(False, "a", BRIEFLY, "b"), (True, "", BRIEFLY, "ab")], id="both return"),
        pytest.param(
            [(False, "a", BRIEFLY, "b"), (True, "a", BRIEFLY, "b"), (True, "a", HANDOVER_DELAY, "ab")],
            id="the manager returns",
        ),
    ],
)
def test_ready_backends_follow_reachability(steps: list[tuple[bool, str, float, str]]) -> None:
    async def scenario(_: object) -> None:
        node = FakeNode()
        backend_filter = UnreachableBackendFilter([node], lambda: node.has_manager, node.find_unreachable)
        backend_filter.set_desired(Assignments(endpoints={ENDPOINT.id: ENDPOINT}), confirmed=True)
        runner = asyncio.create_task(backend_filter.run())
        for has_manager, silent, seconds, ready in steps:
            node.has_manager = has_manager
            node.silent = silent
            await asyncio.sleep(seconds)
            assert node.ready == ready
        runner.cancel()

    virtual_time.run(scenario)
