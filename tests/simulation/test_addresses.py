"""Tests tasks that wait for an IP address on a full network, in virtual time."""

import msgspec
import pytest

from common.model import Network, NetworkSpec, Service, ServiceMode, ServiceSpec, TaskState, Version
from common.model.network import IPAM, IPAMPool
from common.model.service import NetworkAttachmentConfig, Replicated
from manager.loops.networks import allocator
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template


def spec_on_network(network: str, replicas: int) -> ServiceSpec:
    task = template(networks=[NetworkAttachmentConfig(target=network)])
    return ServiceSpec(
        name=f"on-{network}", task_template=task, mode=ServiceMode(replicated=Replicated(replicas=replicas))
    )


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Simulation:
    monkeypatch.setattr(allocator, "BATCH_SIZE", 5)
    sim = Simulation()
    sim.add_node("node", cpus=100)
    for number, name in enumerate(("small", "other")):
        ipam = IPAM(config=[IPAMPool(subnet=f"10.9.{number}.0/28")])
        sim.commit(PutObject(Network(id=name, spec=NetworkSpec(name=name, driver="overlay", ipam=ipam))))
    sim.settle()
    return sim


def test_tasks_on_full_network_report_reason_without_blocking_others(cluster: Simulation) -> None:
    cluster.create("crowd", spec_on_network("small", 40))
    cluster.create("few", spec_on_network("other", 3))
    cluster.work()
    waiting = [task for task in cluster.tasks("crowd") if task.status.state == TaskState.NEW]
    assert len(cluster.running("few")) == 3
    assert len(waiting) + len(cluster.running("crowd")) == 40
    assert all("small" in task.status.err for task in waiting)


def test_waiting_tasks_run_once_addresses_are_freed(cluster: Simulation) -> None:
    cluster.create("first", spec_on_network("small", 10))
    cluster.work()
    cluster.create("second", msgspec.structs.replace(spec_on_network("small", 10), name="second"))
    cluster.work()
    assert len(cluster.running("second")) < 10
    cluster.remove("first")
    cluster.work()
    assert len(cluster.running("second")) == 10


def spec_with_address(host: int) -> ServiceSpec:
    attachment = NetworkAttachmentConfig(target="small", ipv4_address=f"10.9.0.{host}")
    return ServiceSpec(name=f"fixed{host}", task_template=template(networks=[attachment]))


def addresses_of(cluster: Simulation, service: str) -> list[str]:
    return [address for task in cluster.running(service) for address in task.networks_attachments[0].addresses]


def test_virtual_ips_and_other_tasks_leave_static_addresses_free(cluster: Simulation) -> None:
    hosts = (2, 3, 8, 9)
    specs = [spec_on_network("small", 3), *map(spec_with_address, hosts)]
    cluster.commit(*(PutObject(Service(id=spec.name, spec=spec, spec_version=Version(index=1))) for spec in specs))
    cluster.settle()
    cluster.work()

    assert len(cluster.running("on-small")) == 3
    assert [addresses_of(cluster, f"fixed{host}") for host in hosts] == [[f"10.9.0.{host}/28"] for host in hosts]


@pytest.mark.parametrize("hosts", [(2, 3, 4), (14, 13, 2)])
def test_static_addresses_can_be_deployed_one_by_one(cluster: Simulation, hosts: tuple[int, ...]) -> None:
    for host in hosts:
        cluster.create(f"fixed{host}", spec_with_address(host))
        cluster.work()
        assert addresses_of(cluster, f"fixed{host}") == [f"10.9.0.{host}/28"]
