"""Tests that a task on a silent node stops only once its successor is ready, and survives a false alarm, in virtual time."""

from random import Random

import pytest
from msgspec.structs import replace

from common.compose.names import STACK_LABEL
from common.model import (
    Cluster,
    EndpointSpec,
    Network,
    NetworkSpec,
    Node,
    PortConfig,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskState,
)
from common.model.node import ADDRESS_LOST_MESSAGE, CUT_OFF_MESSAGE
from common.model.service import Dependency, Global, NetworkAttachmentConfig, ReplicatedJob, TaskRestartPolicy
from common.model.shared import Mount
from common.model.stop_reason import StopReason
from common.model.task import NetworkUse
from manager.dispatcher.endpoints import build_service_endpoint
from manager.loops.tasks.scheduler import Scheduler
from manager.stacks.services.rerun import start_service
from manager.state.services.health import CONVERGING, FAILED, HEALTHY, assess_health
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import LOOPBACK, bind, deploy, service, with_container
from tests.simulation.volumes import volume_service_spec
from tests.simulation.worker import Behavior, Fault

START_TIME = 25  # seconds
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))
PROJECT = service(name="web", port=PortConfig(target_port=80, published_port=8080))
SWARM = replace(PROJECT, labels={})
WRITER = replace(service(bind("/srv/files"), name="web"), labels={})
SPECS = {"project": PROJECT, "swarm": SWARM, "ordered": replace(PROJECT, one_by_one=True), "writer": WRITER}


def with_restart_condition(spec: ServiceSpec, condition: str) -> ServiceSpec:
    policy = TaskRestartPolicy(condition=condition)
    return replace(spec, task_template=replace(spec.task_template, restart_policy=policy))


class SlowCluster(Simulation):
    """Runs the service "web" on node1. Its tasks need START_TIME to become healthy, and fail on the `broken` nodes."""

    def __init__(self, spec: ServiceSpec, *, is_stateless: bool = True) -> None:
        super().__init__()
        self.is_stateless = is_stateless and spec is not WRITER
        self.broken: set[str] = set()
        self.closed: set[str] = set()  # the nodes on which it does not listen
        self.add_node("node1")
        deploy(self, spec)
        self.advance(START_TIME + 30)
        self.add_node("node0")
        self.add_node("node2")
        self.set_node("node2", availability="pause")
        self.original = self.tasks(spec.name)[0]

    def behavior(self, task: Task) -> Behavior:
        fault = Fault(TaskState.STARTING, after=1) if task.node_id in self.broken else None
        use = None if task.node_id in self.closed else NetworkUse(ports=(80,))
        return Behavior(
            fault=fault, is_stateless=self.is_stateless, is_busy=True, start_time=START_TIME, network_use=use
        )

    def step(self, task: Task) -> bool:
        node = self.view.get(Node, task.node_id)
        return node is not None and not node.status.is_silent and super().step(task)

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.advance(1)

    def mark(self, node_id: str, state: str = "ready", message: str = "") -> None:
        node = self.view.get(Node, node_id)
        self.commit(PutObject(replace(node, status=replace(node.status, state=state, message=message))))

    def current(self, task: Task) -> Task:
        return self.view.get(Task, task.id)

    def live(self) -> list[Task]:
        return [task for task in self.tasks(self.original.service_id) if should_task_run(task)]

    def live_nodes(self) -> list[str]:
        return [task.node_id for task in self.live()]

    def backend_nodes(self) -> list[str]:
        backends = build_service_endpoint(self.view, "web/ingress").backends
        return sorted(self.view.get(Task, backend.task_id).node_id for backend in backends if backend.ready)

    def assert_only_original_remains(self) -> None:
        assert [task.id for task in self.tasks("web")] == [self.original.id]
        assert self.current(self.original).status.state is TaskState.RUNNING
        assert self.live_nodes() == ["node1"]


@pytest.mark.parametrize("kind", SPECS)
def test_original_stops_once_its_successor_is_ready(kind: str) -> None:
    cluster = SlowCluster(SPECS[kind])
    cluster.mark("node1", "down")
    cluster.advance(0)
    _, successor = cluster.live()
    assert successor.status.state is TaskState.STARTING
    assert assess_health(cluster.view, cluster.service("web")).state == CONVERGING

    cluster.run(START_TIME - 1)
    assert cluster.live_nodes() == ["node1", "node0"]

    cluster.run(2)
    assert cluster.live_nodes() == ["node0"]
    assert cluster.current(cluster.original).stop_reason == StopReason.NODE_DOWN
    assert assess_health(cluster.view, cluster.service("web")).state == HEALTHY


@pytest.mark.parametrize("kind", SPECS)
@pytest.mark.parametrize("outage", [3, START_TIME - 2])
def test_original_stays_if_its_node_returns_first(kind: str, outage: int) -> None:
    cluster = SlowCluster(SPECS[kind])
    cluster.mark("node1", "down")
    cluster.run(outage)
    cluster.change_leader()
    cluster.mark("node1")
    cluster.run(12)

    cluster.assert_only_original_remains()
    assert assess_health(cluster.view, cluster.service("web")).state == HEALTHY


def test_successor_that_may_share_data_is_withdrawn_immediately() -> None:
    cluster = SlowCluster(WRITER)
    cluster.mark("node1", "down")
    cluster.run(3)
    cluster.mark("node1")
    cluster.settle()

    assert cluster.live_nodes() == ["node1"]
    assert cluster.tasks("web")[-1].stop_reason == StopReason.NODE_RETURNED


def test_unschedulable_successor_never_starts_on_the_returned_node() -> None:
    cluster = SlowCluster(WRITER)
    cluster.set_node("node0", availability="pause")
    cluster.mark("node1", "down")
    cluster.run(120)
    _, successor = cluster.live()
    assert not successor.node_id

    cluster.mark("node1")
    scheduler = Scheduler()
    scheduler.start(cluster.view)
    assert scheduler.reconcile(cluster.view, "pending") == []
    cluster.run(1)
    cluster.assert_only_original_remains()


@pytest.mark.parametrize("spec", [PROJECT, replace(SWARM, mode=JOB, endpoint_spec=EndpointSpec())], ids=["site", "job"])
def test_successor_stays_if_the_returned_node_reports_the_original_as_dead(spec: ServiceSpec) -> None:
    cluster = SlowCluster(spec)
    cluster.mark("node1", "down")
    cluster.run(15)
    _, successor = cluster.live()

    cluster.mark("node1")
    cluster.run(3)
    cluster.report(cluster.current(cluster.original), TaskState.FAILED)
    cluster.run(30)
    assert [task.id for task in cluster.live()] == [successor.id]


def test_unhealthy_original_does_not_stay() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", "down")
    cluster.run(3)
    cluster.mark("node1")
    original = cluster.current(cluster.original)
    cluster.commit(PutObject(replace(original, status=replace(original.status, healthy=False))))
    cluster.run(12)
    assert cluster.live_nodes() == ["node0"]


@pytest.mark.parametrize("kind", ["project", "swarm"])
def test_outdated_original_does_not_stay(kind: str) -> None:
    cluster = SlowCluster(SPECS[kind])
    cluster.mark("node1", "down")
    cluster.run(3)
    cluster.update("web", with_container(SPECS[kind], image="db:2"))
    cluster.run(3)
    cluster.mark("node1")
    cluster.run(60)
    assert [task.spec_version.index for task in cluster.live()] == [2]


@pytest.mark.parametrize(("condition", "is_retried"), [("any", True), ("none", False)])
def test_original_survives_failing_successors(condition: str, is_retried: bool) -> None:
    cluster = SlowCluster(with_restart_condition(SWARM, condition))
    cluster.broken.add("node0")
    cluster.mark("node1", "down")
    cluster.run(20)
    failed = [task for task in cluster.tasks("web") if task.status.state is TaskState.FAILED]
    assert failed
    assert (len(failed) > 1) is is_retried

    cluster.mark("node1")
    cluster.run(12)
    cluster.assert_only_original_remains()

    cluster.broken.clear()
    cluster.mark("node1", "down")
    cluster.run(START_TIME + 1)
    assert cluster.live_nodes() == ["node0"]


def test_successor_that_has_failed_for_good_is_reported_and_can_be_started_again() -> None:
    cluster = SlowCluster(with_restart_condition(PROJECT, "none"))
    cluster.broken.add("node0")
    cluster.mark("node1", "down")
    cluster.run(20)
    assert assess_health(cluster.view, cluster.service("web")).state == FAILED

    cluster.broken.clear()
    cluster.commit(*start_service(cluster.view, cluster.service("web"), cluster.new_id))
    cluster.run(START_TIME + 1)
    assert cluster.live_nodes() == ["node0"]


def test_job_whose_successor_has_failed_for_good_fails_after_five_minutes() -> None:
    template = replace(SWARM.task_template, restart_policy=TaskRestartPolicy(condition="on-failure", max_attempts=1))
    cluster = SlowCluster(replace(SWARM, mode=JOB, endpoint_spec=EndpointSpec(), task_template=template))
    cluster.broken.add("node0")
    cluster.mark("node1", "down")
    cluster.run(299)
    assert cluster.live_nodes() == ["node1"]

    cluster.run(12)
    assert cluster.live_nodes() == []
    assert assess_health(cluster.view, cluster.service("web")).state == FAILED


def test_job_without_a_restart_policy_waits_for_its_node_and_then_fails() -> None:
    cluster = SlowCluster(with_restart_condition(replace(SWARM, mode=JOB, endpoint_spec=EndpointSpec()), "none"))
    cluster.mark("node1", "down")
    cluster.run(299)
    assert cluster.live_nodes() == ["node1"]

    cluster.run(12)
    assert [task.id for task in cluster.tasks("web")] == [cluster.original.id]
    assert assess_health(cluster.view, cluster.service("web")).state == FAILED


@pytest.mark.parametrize("was_reported", [True, False])
def test_successor_takes_over_only_once_it_listens(was_reported: bool) -> None:
    cluster = SlowCluster(PROJECT)
    if not was_reported:
        cluster.closed.add("node1")
        original = cluster.current(cluster.original)
        cluster.commit(PutObject(replace(original, status=replace(original.status, network_use=None))))
    cluster.closed.add("node0")
    cluster.mark("node1", "down")
    cluster.run(START_TIME + 30)
    assert cluster.live_nodes() == ["node1", "node0"]

    successor = cluster.live()[-1]
    cluster.commit(PutObject(replace(successor, status=replace(successor.status, network_use=NetworkUse(ports=(80,))))))
    cluster.run(1)
    assert cluster.live_nodes() == ["node0"]


def test_task_with_a_static_address_waits_for_its_node() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.commit(PutObject(Network(id="net", spec=NetworkSpec(name="net", driver="overlay"))))
    cluster.settle()
    network = NetworkAttachmentConfig(target="net", ipv4_address="10.0.1.50")
    spec = service(name="dns")
    deploy(cluster, replace(spec, task_template=replace(spec.task_template, networks=[network])))
    cluster.run(START_TIME + 1)

    cluster.mark(cluster.tasks("dns")[0].node_id, "down")
    cluster.run(1)
    (task,) = cluster.tasks("dns")
    assert "static address 10.0.1.50" in task.node_wait_reason


def test_successor_whose_own_node_fails_is_replaced() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", "down")
    cluster.run(3)
    cluster.set_node("node2", availability="active")
    cluster.mark("node0", "down")
    cluster.run(1)
    assert cluster.live_nodes() == ["node1", "node2"]

    cluster.run(START_TIME)
    assert cluster.live_nodes() == ["node2"]


def test_successor_on_a_node_that_is_marked_as_cut_off_a_moment_later_is_replaced() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    assert cluster.live_nodes() == ["node1", "node0"]

    cluster.set_node("node2", availability="active")
    cluster.mark("node0", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    assert cluster.live_nodes() == ["node1", "node2"]


def test_job_that_completed_in_the_outage_withdraws_its_successor() -> None:
    cluster = SlowCluster(replace(SWARM, mode=JOB, endpoint_spec=EndpointSpec()))
    cluster.mark("node1", "down")
    cluster.run(3)
    assert cluster.live_nodes() == ["node1", "node0"]

    cluster.mark("node1")
    cluster.report(cluster.current(cluster.original), TaskState.COMPLETE)
    cluster.run(1)
    assert [task.id for task in cluster.tasks("web")] == [cluster.original.id]


@pytest.mark.parametrize("has_survived", [True, False])
def test_global_task_without_restart_policy_waits_for_its_node(has_survived: bool) -> None:
    cluster = SlowCluster(with_restart_condition(replace(SWARM, mode=ServiceMode(global_=Global())), "none"))
    cluster.mark("node1", "down")
    cluster.run(8)
    cluster.mark("node1")
    if not has_survived:
        cluster.report(cluster.current(cluster.original), TaskState.FAILED)
    cluster.run(START_TIME + 10)

    (task,) = (task for task in cluster.running("web") if task.node_id == "node1")
    assert (task.id == cluster.original.id) is has_survived


# -- a manager that may be the one cut off


@pytest.mark.parametrize("kind", ["project", "swarm"])
def test_stateless_original_wins_although_its_successor_has_served(kind: str) -> None:
    cluster = SlowCluster(SPECS[kind])
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    assert cluster.live_nodes() == ["node1", "node0"]
    assert cluster.backend_nodes() == ["node1"]

    cluster.run(70)
    assert cluster.live_nodes() == ["node1", "node0"]
    assert cluster.backend_nodes() == ["node0"]
    assert assess_health(cluster.view, cluster.service("web")).state == HEALTHY

    cluster.mark("node1")
    cluster.run(12)
    cluster.assert_only_original_remains()
    assert cluster.backend_nodes() == ["node1"]


def test_original_stops_when_the_wait_ends() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(70)
    _, successor = cluster.live()

    cluster.mark("node1", "down")
    cluster.settle()
    assert [task.id for task in cluster.live()] == [successor.id]


def test_successor_starts_only_once_the_manager_has_its_address() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", message=ADDRESS_LOST_MESSAGE)
    cluster.run(70)
    cluster.assert_only_original_remains()

    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    assert cluster.live_nodes() == ["node1", "node0"]


@pytest.mark.parametrize(
    "spec",
    [
        WRITER,
        volume_service_spec(name="web"),
        service(name="web", port=LOOPBACK),
        replace(SWARM, mode=JOB, endpoint_spec=EndpointSpec()),
        replace(SWARM, mode=ServiceMode(global_=Global())),
    ],
    ids=["host path", "volume", "pinned", "job", "global"],
)
def test_other_tasks_are_left_alone(spec: ServiceSpec) -> None:
    cluster = SlowCluster(spec, is_stateless=not spec.task_template.container_spec.mounts)
    cluster.run(START_TIME + 1)
    before = cluster.tasks("web")
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(70)
    assert cluster.tasks("web") == before


@pytest.mark.parametrize(
    ("mount", "has_image_volume", "is_replaced"),
    [
        (Mount(type="tmpfs", target="/tmp"), False, True),
        (bind("/etc/site", read_only=True), False, True),
        (Mount(type="tmpfs", target="/tmp"), True, False),
        (Mount(type="tmpfs", target="/tmp"), None, False),  # an older worker
    ],
)
def test_only_writable_mounts_make_a_task_stateful(
    mount: Mount, has_image_volume: bool | None, is_replaced: bool
) -> None:
    cluster = SlowCluster(with_container(SWARM, mounts=[mount]), is_stateless=False)
    status = replace(cluster.original.status, has_writable_mount=has_image_volume)
    cluster.commit(PutObject(replace(cluster.current(cluster.original), status=status)))
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    assert ("node0" in cluster.live_nodes()) is is_replaced


@pytest.mark.parametrize("kind", ["project", "swarm"])
def test_deploy_completes_during_the_wait(kind: str) -> None:
    cluster = SlowCluster(SPECS[kind])
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(START_TIME + 1)
    cluster.update("web", with_container(SPECS[kind], image="db:2"))
    cluster.run(START_TIME + 15)

    assert [(task.node_id, task.spec_version.index) for task in cluster.running("web")] == [("node0", 2)]
    assert cluster.service("web").update_status.state == "completed"


def assert_original_keeps_running(cluster: SlowCluster, seconds: int) -> None:
    cluster.run(seconds)
    assert should_task_run(cluster.current(cluster.original))


@pytest.mark.parametrize("starts_in_wait", [False, True])
def test_deploy_that_only_silent_nodes_can_run_waits_for_them(starts_in_wait: bool) -> None:
    cluster = SlowCluster(PROJECT)
    cluster.set_node("node0", availability="pause")
    if not starts_in_wait:
        cluster.update("web", with_container(PROJECT, image="db:2"))
        cluster.run(3)
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(3)
    cluster.update("web", with_container(PROJECT, image="db:2"))
    assert_original_keeps_running(cluster, 70)

    cluster.mark("node1")
    for _ in range(60):
        cluster.run(1)
        assert cluster.running("web")
    assert [task.spec_version.index for task in cluster.live()] == [2]


def test_deploy_that_fails_during_the_wait_stops_nothing() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.broken.add("node0")
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(3)
    cluster.update("web", with_container(PROJECT, image="db:2"))
    assert_original_keeps_running(cluster, 70)

    cluster.mark("node1")
    assert_original_keeps_running(cluster, 30)
    assert cluster.live_nodes() == ["node1"]


def test_socket_group_moves_nothing_during_the_wait() -> None:
    labels = {**PROJECT.labels, STACK_LABEL: "shop"}
    cluster = SlowCluster(replace(PROJECT, labels=labels))
    deploy(cluster, replace(service(bind("/var/run/docker.sock", read_only=True), name="proxy"), labels=labels))
    cluster.run(START_TIME + 1)
    before = [task.id for task in cluster.view.all(Task)]
    assert {task.node_id for task in cluster.view.all(Task)} == {"node1"}

    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(70)
    assert [task.stop_reason for task in cluster.view.all(Task)] == [""] * 4

    cluster.mark("node1")
    cluster.run(30)
    assert [task.id for task in cluster.view.all(Task)] == before


def test_awaited_migration_is_not_started_again_during_the_wait() -> None:
    cluster = SlowCluster(with_restart_condition(SWARM, "none"))
    deploy(cluster, replace(service(name="app"), depends_on=[Dependency(service="web", condition="completed")]))
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(70)
    cluster.assert_only_original_remains()


def test_slot_whose_successor_has_completed_does_not_run_again() -> None:
    cluster = SlowCluster(with_restart_condition(SWARM, "none"))
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(START_TIME + 1)
    cluster.report(cluster.live()[-1], TaskState.COMPLETE)
    cluster.run(1)

    cluster.mark("node1")
    cluster.report(cluster.current(cluster.original), TaskState.COMPLETE)
    cluster.run(30)
    assert [task.status.state for task in cluster.tasks("web")] == [TaskState.COMPLETE] * 2


def test_end_of_the_wait_starts_no_rebalancing() -> None:
    cluster = SlowCluster(PROJECT)
    cluster.mark("node1", message=CUT_OFF_MESSAGE)
    cluster.run(1)
    cluster.commit(PutObject(replace(cluster.view.get(Cluster, "cluster"), auto_rebalance=True)))
    cluster.mark("node1")
    cluster.run(1)
    assert cluster.view.get(Cluster, "cluster").rebalancing_since is None


@pytest.mark.parametrize("seed", range(40))
def test_random_outages_and_commands_converge(seed: int) -> None:
    """The simulation checks the store's invariants after each commit, such as at most two live tasks in a slot."""
    random = Random(seed)
    spec = replace(random.choice([*SPECS.values()]), mode=service(count=random.randint(1, 3)).mode)
    cluster = SlowCluster(spec, is_stateless=not spec.task_template.container_spec.mounts)
    nodes = ["node0", "node1", "node2"]
    marks = [("down", ""), ("ready", CUT_OFF_MESSAGE), ("ready", ADDRESS_LOST_MESSAGE), ("ready", ""), ("ready", "")]
    for number in range(15):
        node_id = random.choice(nodes)
        match random.choice(["mark"] * 5 + ["availability", "update", "election", "crash"]):
            case "mark":
                cluster.mark(node_id, *random.choice(marks))
            case "availability":
                cluster.set_node(node_id, availability=random.choice(["drain", "active", "active"]))
            case "update":
                cluster.update("web", with_container(spec, image=f"db:{number + 2}"))
            case "election":
                cluster.change_leader()
            case "crash":
                cluster.broken ^= {node_id}
        cluster.run(random.choice([0, 1, 5, 15, 30]))

    cluster.broken.clear()
    for node_id in nodes:
        cluster.mark(node_id)
        cluster.set_node(node_id, availability="active")
    for _ in range(120):
        cluster.advance(5)
    live = [task for task in cluster.live() if task.desired_state is TaskState.RUNNING]  # a paused update holds one
    assert len(live) == len({task.slot for task in live}) == spec.mode.replicated.replicas
    assert all(task.status.state is TaskState.RUNNING and not task.awaits_successor for task in live)
