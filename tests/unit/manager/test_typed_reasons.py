"""Tests that decisions follow codes instead of messages, and that older nodes' messages still yield codes."""

import pytest
from aiohttp.test_utils import make_mocked_request
from msgspec.structs import replace

from cli.api.errors import ApiError
from common.api.http import error_middleware
from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import VersionConflict
from common.model import Deployment, Service, TaskState, TaskStatus, UpdateStatus
from common.model.compose_import import REVERTING, STARTING, VERIFYING, ComposeImport
from common.protocol.compose_import_api import ImportReport
from common.reasons import ERROR_CODE_HEADER, ErrorCode, Reason
from manager.stacks.compose_import.transitions import advance_import
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.state.services.health import assess_health
from manager.state.services.task_condition import TaskCondition, classify_task
from manager.state.stacks.compose_imports import active_imports, store_import
from manager.state.vault import Vault
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import SimulatedVolume, volume_service_spec
from tests.simulation.worker import Behavior, Fault

UNHEALTHY = Fault(TaskState.STARTING, 6, TaskState.RUNNING, "reworded", Reason.UNHEALTHY)
CRASH = Fault(TaskState.RUNNING, 1, error="exit 1")


def test_application_output_does_not_change_the_reason():
    status = TaskStatus(err="task: non-zero exit (1): restarted 1 unhealthy container")
    assert status.with_reason(Reason.NONZERO_EXIT).reason == Reason.NONZERO_EXIT


def test_reason_that_an_older_manager_carried_over_is_ignored():
    unhealthy = TaskStatus(message="started", err="reworded").with_reason(Reason.UNHEALTHY)
    assert replace(unhealthy, err="").reason == ""
    assert replace(unhealthy, err="", message="starting again").reason == Reason.RESTARTING

    paused = UpdateStatus(state="paused").with_message("reworded", Reason.UNHEALTHY, "first")
    assert paused.reason.task_id == "first"
    message = "update paused due to failure or early termination of task second: exit 1"
    assert replace(paused, message=message).reason.task_id == "second"


async def test_error_code_is_sent_and_outranks_the_message():
    async def handler(request):
        raise VersionConflict("reworded")

    response = await error_middleware(make_mocked_request("GET", "/"), handler)
    assert response.headers[ERROR_CODE_HEADER] == ErrorCode.VERSION_CONFLICT
    assert ApiError(409, "update out of sequence").code == ErrorCode.VERSION_CONFLICT
    assert ApiError(409, "name 'out of sequence' is in use", code="conflict").code == "conflict"


@pytest.mark.parametrize("is_updated", [False, True])
@pytest.mark.parametrize(("copies", "cause"), [("1", Reason.VOLUME_FAILOVER), ("0", Reason.NODE_DOWN)])
def test_only_a_failover_is_a_volume_wait(copies, cause, is_updated, monkeypatch):
    for module in ("scheduling.scheduler.eligibility", "loops.tasks.silence_decision"):
        monkeypatch.setattr(f"manager.{module}.explain_volume_pinning", lambda *_: "reworded")
    cluster = Simulation()
    cluster.add_node("one")
    cluster.add_node("two")
    spec = volume_service_spec(copies=copies)
    cluster.create("db", spec)
    volume = SimulatedVolume(cluster)
    volume.run_round()
    cluster.set_node(volume.placement.primary, state="down")
    if is_updated:
        cluster.update("db", replace(spec, task_template=replace(spec.task_template, force_update=1)))
    cluster.advance(3)

    service = cluster.service("db")
    assert assess_health(cluster.view, service).cause == cause
    condition = classify_task(cluster.view, service, cluster.tasks("db")[-1])
    assert (condition is TaskCondition.AWAITS_VOLUME) == (cause == Reason.VOLUME_FAILOVER)


@pytest.mark.parametrize(
    ("web", "db", "state", "seconds"),
    [
        (Behavior(UNHEALTHY, recovery_time=60), Behavior(), STARTING, range(60, 90)),
        (Behavior(UNHEALTHY), Behavior(), REVERTING, range(300, 320)),
        (Behavior(UNHEALTHY, listening_time=1), Behavior(), REVERTING, range(20)),
        (Behavior(CRASH), Behavior(), REVERTING, range(30, 90)),
        (Behavior(CRASH), Behavior(start_time=150), REVERTING, range(150, 300)),
        (Behavior(CRASH), Behavior(UNHEALTHY, recovery_time=150), REVERTING, range(150, 300)),
    ],
)
def test_import_waits_as_long_as_an_update(web, db, state, seconds):
    cluster = Simulation()
    cluster.add_node("one")
    cluster.behavior = lambda task: web if "web" in task.name else db
    base = {"restart": "always", "healthcheck": {"test": "true"}, "deploy": {"labels": {COMPOSE_MODE_LABEL: "true"}}}
    services = {"web": {**base, "image": "web", "depends_on": ["db"]}, "db": {**base, "image": "db"}}
    prepared = prepare_deployment("blog", Deployment(project={"services": services}))
    cluster.commit(*plan_deploy(cluster.view, prepared, Vault(bytes(32))).changes)
    ids = {service.spec.name: service.id for service in cluster.view.all(Service)}
    record = ComposeImport(id="1", stack="blog", node_id="one", state=VERIFYING, services=ids, changed_at=cluster.now)
    cluster.commit(store_import(cluster.view, record))

    elapsed = 0
    while record.state == VERIFYING and elapsed < seconds.stop:
        cluster.advance(1)
        elapsed += 1
        if changes := advance_import(cluster.view, record, ImportReport(is_done=True)):
            cluster.commit(*changes)
        [record] = active_imports(cluster.view)
    assert record.state == state
    assert elapsed in seconds
