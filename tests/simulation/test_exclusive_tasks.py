"""Tests that sole writers of shared storage and migrations never overlap, whatever happens while their node is silent."""

from collections.abc import Callable
from datetime import timedelta
from random import Random

import pytest
from msgspec.structs import replace

from common.model import Cluster, Node, ServiceSpec, Task, TaskState, UpdateConfig
from common.model.node import ManagerStatus
from common.model.service import Dependency, TaskRestartPolicy
from common.model.shared import Driver, Mount, VolumeOptions
from common.reasons import Reason
from manager.state.services.health import DEGRADED, FAILED, HEALTHY, assess_health
from manager.state.services.repin import plan_repin
from manager.state.status.problems import find_task_problem
from manager.store.base import CommitEvent, DeleteObject, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.project_specs import bind, deploy, service, with_container
from tests.simulation.volumes import SimulatedVolume, service_with_volumes
from tests.simulation.worker import Behavior

NODES = ("node1", "node2", "node3")


def volume(**options: str) -> Mount:
    driver = Driver(name="local", options=options)
    return Mount(type="volume", source="files", target="/data", volume_options=VolumeOptions(driver_config=driver))


WRITER = service(bind("/mnt/nfs/db"), name="db")
NFS_WRITER = service(volume(type="nfs", o="addr=nas", device=":/db"), name="db")
MIGRATION = replace(
    service(name="db"),
    task_template=replace(service().task_template, restart_policy=TaskRestartPolicy(condition="none")),
)
APP = replace(service(name="app"), depends_on=[Dependency(service="db", condition="completed")])


class SharedCluster(Simulation):
    """Runs the service "db" on node1, and fails as soon as two containers of it run, unless `allows_overlap` is set."""

    def __init__(self, *specs: ServiceSpec, managers: int = 1) -> None:
        self.containers: dict[str, str] = {}  # the node of each running container, by task ID
        self.allows_overlap = False
        self.starts = 0
        super().__init__()
        self.commit(PutObject(replace(self.view.get(Cluster, "cluster"), shared_paths=["/mnt/nfs"])))
        self.add_node("node1")
        deploy(self, *specs)
        self.advance(30)
        self.add_node("node2")
        self.add_node("node3")
        for node_id in NODES[:managers]:
            node = self.view.get(Node, node_id)
            spec = replace(node.spec, role="manager")
            self.commit(PutObject(replace(node, spec=spec, manager_status=ManagerStatus())))
        self.advance(1)
        self.original = self.tasks("db")[0]

    def behavior(self, task: Task) -> Behavior:
        return Behavior(is_stateless=False, is_busy=True, stop_time=2)

    def check_commit(self, event: CommitEvent) -> None:
        """Only a node that responds starts and stops containers. What the managers record has no effect on them."""
        super().check_commit(event)
        tasks = (change.after for change in event.changes if isinstance(change.after, Task))
        for task in (task for task in tasks if task.service_id != "app"):
            if (
                task.status.state is TaskState.RUNNING
                and task.id not in self.containers
                and self._responds(task.node_id)
            ):
                self.containers[task.id] = task.node_id
                self.starts += 1
        for task_id, node_id in [*self.containers.items()]:
            current = self.view.get(Task, task_id)
            if self._responds(node_id) and (current is None or current.status.state.terminal):
                del self.containers[task_id]
        assert self.allows_overlap or len(self.containers) < 2, self.containers

    def _responds(self, node_id: str) -> bool:
        node = self.view.get(Node, node_id)
        return node is not None and node.status.is_reachable

    def power_off(self, node_id: str) -> None:
        self.containers = {task_id: host for task_id, host in self.containers.items() if host != node_id}

    def confirm_lease(self) -> None:
        node = self.view.get(Node, "node1")
        lease_id = self.view.get(Task, self.original.id).lease_id
        description = replace(node.description, confirmed_leases=[lease_id] if lease_id else [])
        self.commit(PutObject(replace(node, description=description)))

    def repin(self, node_id: str) -> None:
        self.commit(*plan_repin(self.view, "db", self.view.get(Node, node_id)).changes)

    def find_health(self, id: str = "db"):
        return assess_health(self.view, self.service(id))


def scale_down_and_up(cluster: SharedCluster, spec: ServiceSpec) -> None:
    cluster.update("db", replace(spec, mode=service(count=0).mode))
    cluster.advance(10)
    cluster.update("db", spec)


def remove_and_create(cluster: SharedCluster, spec: ServiceSpec, name: str = "db") -> None:
    cluster.remove("db")
    cluster.advance(10)
    cluster.create("again", replace(spec, name=name))


def stop_and_start(cluster: SharedCluster, spec: ServiceSpec) -> None:
    for is_stopped in (True, False):
        cluster.commit(PutObject(replace(cluster.service("db"), stopped=is_stopped)))
        cluster.advance(10)


def deploy_and_revert(cluster: SharedCluster, spec: ServiceSpec) -> None:
    cluster.update("db", with_container(spec, image="db:2"))
    cluster.advance(10)
    cluster.update("db", spec)


COMMANDS: dict[str, Callable[[SharedCluster, ServiceSpec], object]] = {
    "nothing": lambda cluster, spec: None,
    "deploy": lambda cluster, spec: cluster.update("db", with_container(spec, image="db:2")),
    "rollback": deploy_and_revert,
    "scale": scale_down_and_up,
    "stop": stop_and_start,
    "down": remove_and_create,
    "rename": lambda cluster, spec: remove_and_create(cluster, spec, "database"),
    "drain": lambda cluster, spec: cluster.set_node("node1", availability="drain"),
    "election": lambda cluster, spec: cluster.change_leader(),
}


@pytest.mark.parametrize("spec", [WRITER, NFS_WRITER], ids=["path", "volume"])
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("silence", ["down", "cut off", "not noticed yet"])
def test_no_command_or_timer_starts_a_second_writer(spec: ServiceSpec, command: str, silence: str) -> None:
    cluster = SharedCluster(spec)
    if silence == "not noticed yet":
        cluster.step = lambda task, step=cluster.step: task.node_id != "node1" and step(task)
    elif silence == "cut off":
        cluster.cut_off_node("node1")
    else:
        cluster.set_node("node1", state="down")
    cluster.advance(1)
    COMMANDS[command](cluster, spec)
    cluster.advance(10)
    vars(cluster).pop("step", None)
    cluster.set_node("node1", state="down")
    cluster.advance(600)
    cluster.now += timedelta(days=2)  # beyond every timer
    cluster.advance(20)

    id = "again" if command in ("down", "rename") else "db"
    health = cluster.find_health(id)
    assert cluster.containers == {cluster.original.id: "node1"}
    assert (health.state, health.cause) == (DEGRADED, Reason.EARLIER_TASK_WAIT)
    assert "may still be writing to" in health.reason
    assert "shoal service repin" in find_task_problem(cluster.service(id), health).remedy

    cluster.set_node("node1", state="ready")
    cluster.advance(60)
    assert len(cluster.containers) == 1
    assert cluster.find_health(id).state == HEALTHY
    assert cluster.starts <= (1 if command in ("nothing", "election") else 2)


@pytest.mark.parametrize("command", ["nothing", "deploy", "down"])
@pytest.mark.parametrize("remedy", ["repin", "node rm"])
def test_user_ends_the_wait(command: str, remedy: str) -> None:
    cluster = SharedCluster(WRITER)
    cluster.set_node("node1", state="down")
    cluster.power_off("node1")
    COMMANDS[command](cluster, WRITER)
    cluster.advance(60)

    if remedy == "repin":
        cluster.repin("node3")
    else:
        cluster.commit(DeleteObject(cluster.view.get(Node, "node1")))
    cluster.advance(10)
    assert [*cluster.containers.values()] == ["node3" if remedy == "repin" else "node2"]


@pytest.mark.parametrize("command", ["nothing", "deploy"])
def test_remedy_does_not_abandon_the_local_data_of_a_writer(command: str) -> None:
    spec = service(bind("/mnt/nfs/backups"), bind("/srv/rows"), name="db")
    cluster = SharedCluster(spec)
    cluster.set_node("node1", state="down")
    cluster.advance(10)
    COMMANDS[command](cluster, spec)
    cluster.advance(30)

    health = cluster.find_health()
    assert "to continue elsewhere without that data" in health.reason
    assert "repin" not in find_task_problem(cluster.service("db"), health).remedy


@pytest.mark.parametrize(
    "spec",
    [
        replace(WRITER, update_config=UpdateConfig(order="start-first")),
        replace(WRITER, labels={}),
        replace(WRITER, mode=service(count=2).mode),
        service(bind("/mnt/nfs/db", read_only=True), name="db"),
        service(volume(type="tmpfs", device="tmpfs"), name="db"),
    ],
    ids=["start-first", "swarm", "replicas", "read-only", "tmpfs"],
)
def test_other_services_get_a_successor(spec: ServiceSpec) -> None:
    cluster = SharedCluster(replace(spec, mode=WRITER.mode))
    cluster.allows_overlap = True
    cluster.update("db", spec)
    cluster.set_node("node1", state="down")
    cluster.advance(10)
    assert len(cluster.running("db")) == spec.mode.replicated.replicas


def test_removed_writer_does_not_block_a_service_that_already_shared_its_storage() -> None:
    cluster = SharedCluster(replace(WRITER, name="app"), service(name="db"))
    cluster.allows_overlap = True
    cluster.set_node("node1", availability="drain")
    cluster.advance(10)
    cluster.set_node("node1", availability="active")
    cluster.set_node("node2", availability="pause")
    cluster.set_node("node3", availability="pause")
    cluster.update("db", WRITER)
    cluster.advance(30)
    assert [task.node_id for task in cluster.running("db")] == ["node1"]

    cluster.set_node("node1", state="down")
    cluster.set_node("node2", availability="active")
    cluster.remove("db")
    cluster.update("app", with_container(replace(WRITER, name="app"), image="db:2"))
    cluster.advance(30)
    assert [task.spec_version.index for task in cluster.running("app")] == [2]


@pytest.mark.parametrize("specs", [[WRITER], [MIGRATION, APP]], ids=["writer", "migration"])
def test_task_assigned_to_a_node_that_has_just_died_starts_elsewhere(specs: list[ServiceSpec]) -> None:
    cluster = SharedCluster(*specs)
    cluster.report(cluster.original, TaskState.SHUTDOWN)
    cluster.settle()
    assigned = cluster.tasks("db")[-1]
    assert assigned.status.state is TaskState.ASSIGNED

    cluster.set_node(assigned.node_id, state="down")
    cluster.advance(10)
    assert len(cluster.running("db")) == 1


@pytest.mark.parametrize("state", [TaskState.PREPARING, TaskState.READY])
def test_first_task_waits_for_its_node_only_once_it_is_prepared(state: TaskState) -> None:
    cluster = SharedCluster(WRITER)
    cluster.remove("db")
    cluster.advance(10)
    cluster.create("db", WRITER)
    cluster.settle()
    (first,) = cluster.tasks("db")
    cluster.report(first, state)
    cluster.settle()

    cluster.set_node(first.node_id, state="down")
    cluster.advance(10)
    assert bool(cluster.containers) is (state is TaskState.PREPARING)


# -- the lease


@pytest.mark.parametrize("command", ["nothing", "deploy", "down", "drain", "election"])
def test_writer_with_a_confirmed_lease_is_replaced_after_the_timeout(command: str) -> None:
    cluster = SharedCluster(WRITER, managers=3)
    cluster.confirm_lease()
    cluster.set_node("node1", state="down")
    COMMANDS[command](cluster, WRITER)
    cluster.advance(55 - cluster.heartbeat_age("node1"))
    cluster.power_off("node1")  # as its watchdog does

    cluster.advance(4)
    assert not cluster.containers
    cluster.advance(3)
    assert [*cluster.containers.values()] == ["node2"]


def test_lease_counts_only_once_it_is_confirmed() -> None:
    cluster = SharedCluster(WRITER, managers=3)
    assert cluster.original.lease_id
    cluster.set_node("node1", state="down")
    cluster.advance(600)
    assert cluster.starts == 1


def test_confirmation_of_an_earlier_lease_does_not_count() -> None:
    cluster = SharedCluster(WRITER, managers=3)
    cluster.confirm_lease()
    manager = cluster.view.get(Node, "node3")
    for status in (None, manager.manager_status):
        cluster.commit(PutObject(replace(cluster.view.get(Node, "node3"), manager_status=status)))
        cluster.advance(1)
        assert bool(cluster.tasks("db")[0].lease_id) is (status is not None)

    cluster.set_node("node1", state="down")
    cluster.advance(600)
    assert cluster.starts == 1


@pytest.mark.parametrize(
    ("spec", "managers"),
    [
        (WRITER, 2),
        (service(bind("/mnt/nfs/db"), bind("/srv/local"), name="db"), 3),
        (service(bind("/mnt/nfs/db"), name="db", constraints=["node.id==node1"]), 3),
    ],
    ids=["two managers", "pinned", "constrained"],
)
def test_no_lease_without_a_possible_successor(spec: ServiceSpec, managers: int) -> None:
    original = SharedCluster(spec, managers=managers).original
    assert original.is_exclusive
    assert not original.lease_id


REPLICATED = {"copies": "2", "after": "30s"}


def deploy_group(link: str, volumes: dict[str, dict[str, str]], *extra: Mount) -> SharedCluster:
    """Run the writer next to the service "app", which has these volumes. `link` is how the writer depends on them."""
    app = service_with_volumes(volumes, "app")
    mounts = app.task_template.container_spec.mounts
    writer = service(bind("/mnt/nfs/db"), replace(mounts[0], read_only=link == "reads"), name="db")
    if link == "sidecar":
        writer = with_container(WRITER, network_mode="service:app")

    cluster = SharedCluster(with_container(app, mounts=[*mounts, *extra]), writer, managers=3)
    for name in volumes:
        SimulatedVolume(cluster, name).run_round()
    cluster.advance(1)
    return cluster


@pytest.mark.parametrize("link", ["reads", "sidecar"])
def test_writer_follows_the_failover_of_a_volume_that_it_does_not_write_to(link: str) -> None:
    cluster = deploy_group(link, {"data": REPLICATED})
    cluster.confirm_lease()
    cluster.set_node("node1", state="down")
    cluster.advance(55 - cluster.heartbeat_age("node1"))
    cluster.power_off("node1")

    cluster.advance(4)
    assert not cluster.containers
    cluster.advance(10)
    assert [*cluster.containers.values()] == [SimulatedVolume(cluster).placement.primary] != ["node1"]


@pytest.mark.parametrize(
    ("link", "volumes", "extra"),
    [
        ("writes", {"data": REPLICATED}, []),
        ("reads", {"data": {}}, []),
        ("reads", {"data": {**REPLICATED, "after": "never"}}, []),
        ("sidecar", {"data": REPLICATED, "logs": {}}, []),
        ("reads", {"data": REPLICATED}, [bind("/srv/local")]),
    ],
    ids=["fenced with its volume", "no replica", "manual failover", "tied by a volume", "tied by a host path"],
)
def test_no_lease_unless_a_failover_needs_it(link: str, volumes: dict[str, dict[str, str]], extra: list[Mount]) -> None:
    (task,) = deploy_group(link, volumes, *extra).running("db")
    assert task.is_exclusive
    assert not task.lease_id


def test_no_lease_while_all_other_nodes_are_drained() -> None:
    cluster = SharedCluster(WRITER, managers=3)
    cluster.set_node("node2", availability="drain")
    cluster.set_node("node3", availability="drain")
    cluster.advance(1)
    assert not cluster.tasks("db")[0].lease_id

    cluster.set_node("node3", availability="active")
    cluster.advance(1)
    assert cluster.tasks("db")[0].lease_id


def test_no_lease_while_a_manager_is_too_old_to_renew_it() -> None:
    cluster = SharedCluster(WRITER, managers=3)
    node = cluster.view.get(Node, "node3")
    engine = replace(node.description.engine, engine_version="28.0.0")
    cluster.commit(PutObject(replace(node, description=replace(node.description, engine=engine))))
    cluster.advance(1)
    assert not cluster.tasks("db")[0].lease_id


# -- migrations


@pytest.mark.parametrize("result", [TaskState.COMPLETE, TaskState.FAILED])
def test_migration_runs_once_through_a_short_outage(result: TaskState) -> None:
    cluster = SharedCluster(MIGRATION, APP)
    cluster.set_node("node1", state="down")
    cluster.advance(120)
    cluster.set_node("node1", state="ready")
    cluster.change_leader()
    cluster.advance(1)
    cluster.report(cluster.tasks("db")[0], result)
    cluster.advance(60)

    assert cluster.starts == 1
    assert bool(cluster.running("app")) is (result is TaskState.COMPLETE)


def test_migration_fails_after_five_minutes() -> None:
    cluster = SharedCluster(MIGRATION, APP)
    cluster.set_node("node1", state="down")
    cluster.advance(295)
    assert cluster.find_health().state == DEGRADED

    cluster.advance(60)
    health = cluster.find_health()
    assert (health.state, cluster.starts) == (FAILED, 1)
    assert "node node1 is down" in health.reason


def test_status_names_the_command_that_ends_the_wait_of_a_migration_on_shared_storage() -> None:
    cluster = SharedCluster(with_container(MIGRATION, mounts=[bind("/mnt/nfs/uploads")]), APP)
    cluster.set_node("node1", state="down")
    cluster.power_off("node1")
    cluster.advance(600)
    assert "shoal service repin" in find_task_problem(cluster.service("db"), cluster.find_health()).remedy

    cluster.repin("node3")
    cluster.advance(10)
    assert [*cluster.containers.values()] == ["node3"]


@pytest.mark.parametrize("returns", [True, False])
def test_next_migration_waits_for_the_earlier_one(returns: bool) -> None:
    cluster = SharedCluster(MIGRATION, APP)
    cluster.set_node("node1", state="down")
    cluster.advance(10)
    cluster.update("db", with_container(MIGRATION, image="db:2"))
    cluster.advance(280)
    assert "previous run may still be working" in cluster.find_health().reason

    if returns:
        cluster.set_node("node1", state="ready")
    else:
        cluster.power_off("node1")
    cluster.advance(20)
    assert [task.spec_version.index for task in cluster.running("db")] == [2]


@pytest.mark.parametrize("seed", range(30))
def test_random_outages_and_commands_never_start_a_second_writer(seed: int) -> None:
    random = Random(seed)
    cluster = SharedCluster(WRITER)
    for number in range(12):
        node_id = random.choice(NODES)
        match random.choice(["down", "down", "ready", "ready", "cut off", "availability", "command", "deploy"]):
            case "down" | "ready" as state:
                cluster.set_node(node_id, state=state)
            case "cut off":
                cluster.set_node(node_id, state="ready")
                cluster.cut_off_node(node_id)
            case "availability":
                cluster.set_node(node_id, availability=random.choice(["drain", "active"]))
            case "command":
                COMMANDS[random.choice(["rollback", "scale", "stop", "election"])](cluster, WRITER)
            case "deploy":
                cluster.update("db", with_container(WRITER, image=f"db:{number + 3}"))
        cluster.advance(random.choice([0, 1, 5, 40]))

    for node_id in NODES:
        cluster.set_node(node_id, state="ready", availability="active")
    cluster.advance(120)
    assert len(cluster.containers) == 1
