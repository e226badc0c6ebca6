"""Tests the checks that report what would break while a node is offline."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from common.errors import Unavailable
from common.model import (
    ContainerSpec,
    Node,
    RegistryContent,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    VolumePlacement,
    VolumePlacementSpec,
    VolumeState,
)
from common.model.service import Placement, Schedule, ServiceMode
from common.model.shared import Driver, Mount, VolumeOptions
from common.protocol.checkup import ERROR, STOP_IMPACT_PATH, UNKNOWN, WARNING, NodeStopImpact
from manager.api.cluster.ok_to_stop import CHECKS, ClusterCheckInput
from manager.store.base import PutObject, StoredObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.store import open_store
from tests.unit.manager.api.api import NODE, Api
from tests.unit.manager.api.status.test_checkup import make_managers, make_node
from worker.api.tunnel.ok_to_stop import add_container_findings

DATA = Mount(type="volume", source="data", target="/data")
NFS = replace(DATA, volume_options=VolumeOptions(driver_config=Driver(options={"type": "nfs"})))


async def findings_if_offline(node_id: str, *objects: StoredObject, uses_raft: bool = True) -> list[tuple[str, str]]:
    """Return (level, text) of each finding for taking the node offline, and assert that each suggests a next step."""
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(stored) for stored in objects])
        view = store.view()
        node = view.get(Node, node_id)
        assert node is not None
        findings = [
            finding for check in CHECKS for finding in check(ClusterCheckInput(view, uses_raft=uses_raft), node)
        ]
    assert all(finding.next for finding in findings)
    return [(finding.level, finding.text) for finding in findings]


@pytest.mark.parametrize(
    ("nodes", "remaining"),
    [
        (make_managers(True, True, True), ""),
        (make_managers(True, True, False), "1 of 3"),
        (make_managers(True, True), "1 of 2"),
        (make_managers(True), "none of 1"),
        ([*make_managers(False, True), make_node("m9", manages="reachable")], "1 of 3"),
        ([replace(finding, manager_status=None) for finding in make_managers(True)], ""),
    ],
)
async def test_stopping_manager_is_an_error_if_quorum_would_be_lost(nodes: list[Node], remaining: str) -> None:
    node_id = "m1" if len(nodes) == 3 and remaining == "1 of 3" else "m0"
    text = f"stopping this node leaves {remaining} managers reachable: the cluster cannot be changed until it returns"
    assert await findings_if_offline(node_id, *nodes) == ([(ERROR, text)] if remaining else [])


async def test_with_etcd_one_remaining_manager_is_enough() -> None:
    assert await findings_if_offline("m0", *make_managers(True, True), uses_raft=False) == []
    assert await findings_if_offline("m0", *make_managers(True), uses_raft=False) != []


@pytest.mark.parametrize(
    ("managers", "primary", "replica", "expected"),
    [
        (1, "w1", "m0", "tasks that write to volume data on node w1 keep running if this node shuts down cleanly"),
        (1, "m0", "w1", "volume data is on this node, and cannot fail over"),
        (3, "m0", "w1", "volume data would fail over after 60s, and lose the writes"),
        (3, "w1", "m0", ""),
        (1, "w1", "w2", ""),
    ],
)
async def test_stopping_manager_reports_replicated_volumes(
    managers: int, primary: str, replica: str, expected: str
) -> None:
    placement = VolumePlacement(
        id="p",
        spec=VolumePlacementSpec(name="data", copies=1),
        primary=primary,
        replicas=[replica],
        states={replica: VolumeState(epoch=1, taken_at=datetime(2026, 1, 1, tzinfo=UTC))},
    )
    nodes = [*make_managers(*[True] * managers), make_node("w1"), make_node("w2")]
    texts = [text for _, text in await findings_if_offline("m0", *nodes, placement) if "volume" in text]
    assert [text.startswith(expected) for text in texts] == ([True] if expected else [])


@pytest.mark.parametrize(
    ("managers", "other_replica", "level", "expected"),
    [
        (1, "ready", WARNING, "keep running if this node shuts down cleanly"),
        (1, "down", ERROR, "would be stopped within 60s"),
        (2, "ready", ERROR, "would be stopped within 60s"),
    ],
)
async def test_only_manager_can_reboot_without_stopping_a_current_primary(
    managers: int, other_replica: str, level: str, expected: str
) -> None:
    spec = VolumePlacementSpec(name="data", copies=2)
    placement = VolumePlacement(id="p", spec=spec, primary="w1", replicas=["m0", "w2"])
    primary = make_node("w1")
    nodes = [*make_managers(*[True] * managers), primary, make_node("w2", state=other_replica)]
    [finding] = [each for each in await findings_if_offline("m0", *nodes, placement) if "volume" in each[1]]
    assert finding[0] == level
    assert expected in finding[1]


def make_service(*mounts: Mount, only: str = "", job: bool = False, cron: str = "") -> Service:
    placement = Placement(constraints=[f"node.id=={only}"] if only else [])
    template = TaskSpec(container_spec=ContainerSpec(mounts=[*mounts]), placement=placement)
    mode = ServiceMode(replicated_job={}) if job else ServiceMode()  # type: ignore[arg-type]
    schedule = Schedule(cron=cron) if cron else None
    return Service(id="s", spec=ServiceSpec(name="db", task_template=template, mode=mode, schedule=schedule))


def make_task(node_id: str, state: TaskState = TaskState.RUNNING) -> Task:
    return Task(
        id=f"t-{node_id}",
        service_id="s",
        node_id=node_id,
        desired_state=TaskState.RUNNING,
        status=TaskStatus(state=state),
    )


JOB_TASK = replace(make_task("a"), desired_state=TaskState.COMPLETE)


@pytest.mark.parametrize(
    ("objects", "text"),
    [
        ([make_service(), make_task("b")], ""),
        ([make_service(), make_task("a"), make_task("b")], ""),
        ([make_service(), make_task("a", TaskState.COMPLETE)], ""),
        ([make_service(), make_task("a")], "service db runs only on this node"),
        ([make_service(), make_task("a"), make_task("b", TaskState.STARTING)], "service db runs only on this node"),
        ([make_service(), make_task("a"), make_task("gone")], "service db runs only on this node"),
        ([make_service(NFS), make_task("a")], "service db runs only on this node"),
        (
            [make_service(DATA), make_task("a")],
            "service db runs only on this node, and its data exists only here: volume data",
        ),
        (
            [make_service(only="a"), make_task("a")],
            "service db runs only on this node, and cannot be scheduled elsewhere: no suitable node (constraint "
            "node.id==a not satisfied on 1 node; 1 node is down)",
        ),
        ([make_service(job=True), JOB_TASK, make_task("b")], "job db is running on this node and would restart"),
        ([make_service(job=True, cron="@daily"), JOB_TASK], "job db is running on this node and would fail"),
    ],
)
async def test_warns_about_services_that_run_only_on_the_node(objects: list[StoredObject], text: str) -> None:
    findings = await findings_if_offline("a", make_node("a"), make_node("b"), make_node("gone", state="down"), *objects)
    assert findings == ([(WARNING, text)] if text else [])


async def test_warns_about_registry_blobs_held_only_by_the_node() -> None:
    unreplicated, replicated = (
        RegistryContent(id="1", size=1, holders=["a"]),
        RegistryContent(id="2", size=1, holders=["a", "b"]),
    )
    ((_, text),) = await findings_if_offline("a", make_node("a"), make_node("b"), unreplicated, replicated)
    assert text.startswith("cluster registry blobs stored only on this node: 1.")
    assert await findings_if_offline("a", make_node("a"), unreplicated) == []


async def test_endpoint_returns_findings_or_404(manager: Api) -> None:
    impact = await manager.get(f"{STOP_IMPACT_PATH}/{NODE}")
    assert (impact["node_id"], [finding["topic"] for finding in impact["findings"]]) == (NODE, ["quorum"])
    assert (await manager.expect_error("GET", f"{STOP_IMPACT_PATH}/nobody"))[0] == 404


@pytest.mark.parametrize(
    ("availability", "hint"), [("active", "--availability drain a"), ("drain", "wait for the move")]
)
async def test_drain_is_suggested_only_until_it_has_started(availability: str, hint: str) -> None:
    node = make_node("a")
    node = replace(node, spec=replace(node.spec, availability=availability))
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(stored) for stored in (node, make_node("b"), make_service(), make_task("a"))])
        state = ClusterCheckInput(store.view(), uses_raft=True)
        [finding] = [finding for check in CHECKS for finding in check(state, node)]
    assert hint in finding.next


def test_warns_about_standalone_containers_that_would_not_restart() -> None:
    """Containers that restart automatically cause no warning."""
    sample = {"at": 1.0, "node": [1, 1], "tasks": {}, "disk": [1, 1]}

    def summarize_report(response: object) -> tuple[int, list[str]]:
        impact = add_container_findings(NodeStopImpact(node_id="a", node="a", state="ready"), response)
        return impact.restart_on_boot, [
            f"{finding.level} {finding.text.rpartition(': ')[2]}" for finding in impact.findings
        ]

    assert summarize_report(sample | {"others": [0, 0]}) == (0, [])
    assert summarize_report(sample | {"others": [3, 0]}) == (3, [])
    assert summarize_report(sample | {"others": [3, 1]}) == (2, [f"{WARNING} 1"])
    assert summarize_report(Unavailable("timed out")) == (0, [f"{UNKNOWN} timed out"])


async def test_warns_if_another_member_of_ordered_service_is_unhealthy() -> None:
    database = make_service()
    database = replace(database, spec=replace(database.spec, one_by_one=True))
    first, second = (replace(make_task(f"m{slot - 1}"), slot=slot) for slot in (1, 2))
    unhealthy = replace(second, status=replace(second.status, healthy=False))
    nodes = make_managers(True, True, True)
    assert await findings_if_offline("m0", *nodes, database, first, second) == []
    assert await findings_if_offline("m0", *nodes, database, first, unhealthy) == [
        (WARNING, "db.1 runs on this node and db.2 is unhealthy: both would be unavailable")
    ]
    assert await findings_if_offline("m1", *nodes, database, first, unhealthy) == []


@pytest.mark.parametrize(
    ("reachable", "node_id", "lease_id", "is_reported"),
    [(2, "w1", "t.1", True), (3, "w1", "t.1", False), (2, "w1", "", False), (2, "m0", "t.1", False)],
)
async def test_loss_of_the_quorum_reports_leased_writers_on_other_nodes(
    reachable: int, node_id: str, lease_id: str, is_reported: bool
) -> None:
    running = TaskState.RUNNING
    task = Task(id="t", service_id="s", node_id=node_id, desired_state=running, status=TaskStatus(state=running))
    objects = [
        *make_managers(True, True, reachable == 3),
        make_node("w1"),
        Service(id="s", spec=ServiceSpec(name="db")),
        replace(task, is_exclusive=True, lease_id=lease_id),
    ]
    text = "service db on node w1 would be stopped within 60s, because it writes to shared storage and needs a quorum"
    assert ((ERROR, text) in await findings_if_offline("m0", *objects)) is is_reported
