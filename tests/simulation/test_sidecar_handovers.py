"""Tests that a sidecar group on a silent node hands over as a whole, and survives a false alarm."""

from random import Random

import pytest
from msgspec.structs import replace

from common.model import Cluster, Task, TaskState
from manager.state.tasks.slots import should_task_run
from manager.store.base import PutObject
from tests.simulation.sidecar_servers import NODES, Entry, Servers, service, sharer
from tests.simulation.volumes import SimulatedVolume
from tests.simulation.worker import Behavior

START_TIME = 25  # seconds
GROUP = {"vpn": service(), "app": sharer("slow"), "debug": sharer(owner="app", key="pid")}


class SlowServers(Servers):
    """The image "slow" needs START_TIME to become healthy."""

    def __init__(self, group: dict[str, Entry], volumes: Entry | None = None) -> None:
        super().__init__()
        self.commit(PutObject(replace(self.view.get(Cluster, "cluster"), shared_paths=["/mnt/nfs"])))
        self.up(volumes, **group)
        self.home = self.node_of(*group)
        self.originals = self.list_live_ids()

    def behavior(self, task: Task) -> Behavior:
        return Behavior(start_time=START_TIME if self.image_of(task) == "slow" else 0)

    def list_live_ids(self) -> set[str]:
        return {task.id for task in self.view.all(Task) if should_task_run(task)}

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.advance(1)


def test_originals_stop_together_once_the_whole_group_is_ready() -> None:
    cluster = SlowServers(GROUP)
    cluster.set_node(cluster.home, state="down")
    cluster.run(START_TIME - 1)
    assert cluster.originals < cluster.list_live_ids()

    cluster.run(2)
    assert not cluster.originals & cluster.list_live_ids()
    assert cluster.node_of(*GROUP) != cluster.home
    assert len([*cluster.view.all(Task)]) == 2 * len(GROUP)


@pytest.mark.parametrize(("is_cut_off", "outage"), [(False, 3), (False, START_TIME - 2), (True, 70)])
def test_group_survives_a_false_alarm(is_cut_off: bool, outage: int) -> None:
    cluster = SlowServers(GROUP)
    if is_cut_off:
        cluster.cut_off_node(cluster.home)
    else:
        cluster.set_node(cluster.home, state="down")
    cluster.run(outage)
    assert len(cluster.list_live_ids()) == 2 * len(GROUP)

    cluster.set_node(cluster.home, state="ready")
    cluster.run(15)
    assert cluster.list_live_ids() == cluster.originals


def test_group_stays_with_a_member_that_a_deploy_has_replaced_in_the_outage() -> None:
    group = {"vpn": service(), "app": sharer()}
    cluster = SlowServers(group)
    cluster.cut_off_node(cluster.home)
    cluster.run(5)
    cluster.up(**group | {"app": sharer("next")})
    (deployed,) = cluster.running(cluster.named("app").id)

    cluster.set_node(cluster.home, state="ready")
    cluster.run(15)
    assert cluster.node_of(*group) == deployed.node_id
    assert deployed.id in cluster.list_live_ids()


def test_successors_stay_if_the_node_returns_from_a_power_failure() -> None:
    cluster = SlowServers(GROUP)
    cluster.set_node(cluster.home, state="down")
    cluster.run(10)
    successors = cluster.list_live_ids() - cluster.originals

    cluster.set_node(cluster.home, state="ready")
    for id in sorted(cluster.originals):
        cluster.run(1)
        cluster.report(cluster.view.get(Task, id), TaskState.FAILED)
    cluster.run(30)
    assert cluster.list_live_ids() == successors


@pytest.mark.parametrize("source", ["data", "/mnt/nfs/files"])
def test_group_with_data_gets_no_successors(source: str) -> None:
    mount = {"type": "volume" if source == "data" else "bind", "source": source, "target": "/data"}
    cluster = SlowServers({"vpn": service(), "app": sharer(volumes=[mount])}, {"data": {}})
    cluster.set_node(cluster.home, state="down")
    cluster.run(120)
    assert cluster.list_live_ids() == cluster.originals


@pytest.mark.parametrize(("is_read_only", "is_replaced"), [(False, True), (True, False)])
def test_failover_proves_the_stop_only_of_a_task_that_writes_to_the_volume(
    is_read_only: bool, is_replaced: bool
) -> None:
    data = {"type": "volume", "source": "data", "target": "/data"}
    files = {"type": "bind", "source": "/mnt/nfs/files", "target": "/files"}
    group = {"vpn": service(volumes=[data]), "app": sharer(volumes=[data | {"read_only": is_read_only}, files])}
    cluster = SlowServers(group, {"data": {"x-shoal": {"copies": 2}}})
    volume = SimulatedVolume(cluster, "shop_data")
    for _ in range(5):
        volume.run_round()
        cluster.advance(2)

    cluster.set_node(cluster.home, state="down")
    cluster.run(90)
    assert cluster.node_of("vpn") != cluster.home
    assert bool(cluster.images("app")) is is_replaced


@pytest.mark.parametrize("seed", range(15))
def test_group_converges_on_one_node_after_random_outages(seed: int) -> None:
    random = Random(seed)
    cluster = SlowServers(GROUP)
    for number in range(10):
        node_id = random.choice(NODES)
        match random.choice(["down", "down", "ready", "ready", "election", "deploy"]):
            case "down" | "ready" as state:
                cluster.set_node(node_id, state=state)
            case "election":
                cluster.change_leader()
            case "deploy":
                key = random.choice([*GROUP])
                cluster.up(**GROUP | {key: GROUP[key] | {"environment": {"VERSION": str(number)}}})
        cluster.run(random.choice([0, 1, 5, 15, 30]))

    for node_id in NODES:
        cluster.set_node(node_id, state="ready")
    cluster.run(200)
    assert cluster.node_of(*GROUP) in NODES
    assert len(cluster.list_live_ids()) == len(GROUP)
