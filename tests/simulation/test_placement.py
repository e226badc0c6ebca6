"""Tests allocation and scheduling in virtual time: addresses, ports, resources, spreading, and the errors for unschedulable tasks."""

import time
from collections import Counter

import msgspec
import pytest

from common.model import (
    IPAM,
    ContainerSpec,
    EndpointSpec,
    IPAMPool,
    Network,
    NetworkSpec,
    Node,
    PortConfig,
    Service,
    ServiceMode,
    ServiceSpec,
)
from common.model.service import (
    NetworkAttachmentConfig,
    NodePin,
    Placement,
    PlacementPreference,
    Replicated,
    Reservation,
    ResourceRequirements,
    SpreadOver,
)
from common.model.shared import EXTERNAL_LABEL, DiscreteGenericResource, GenericResource, Mount, VolumeOptions
from manager.loops.tasks import scheduler
from manager.loops.tasks.reaper import service_removal_changes
from manager.store.base import DeleteObject, PutObject
from tests.simulation.cluster import Simulation, next_batch, template

replace = msgspec.structs.replace


@pytest.fixture
def cluster() -> Simulation:
    sim = Simulation()
    for number, zone in enumerate("aab"):
        sim.add_node(f"node{number}", labels={"zone": zone})
    return sim


def spec(count: int = 2, name: str = "web", **options: object) -> ServiceSpec:
    mode = ServiceMode(replicated=Replicated(replicas=count))
    return ServiceSpec(name=name, task_template=template(**options), mode=mode)


def tasks_per_node(cluster: Simulation, service: str = "web") -> Counter[str]:
    return Counter(task.node_id for task in cluster.tasks(service))


def errors(cluster: Simulation, service: str = "web") -> set[str]:
    return {task.status.err for task in cluster.tasks(service)} - {""}


def add_network(cluster: Simulation, subnet: str = "", **options: object) -> Network:
    ipam = IPAM(config=[IPAMPool(subnet=subnet)]) if subnet else None
    network = Network(id="net", spec=replace(NetworkSpec(name="net", driver="overlay", ipam=ipam), **options))
    cluster.commit(PutObject(network))
    cluster.settle()
    allocated = cluster.view.get(Network, "net")
    assert allocated is not None
    return allocated


def spec_on_network(count: int, name: str = "web") -> ServiceSpec:
    return spec(count, name, networks=[NetworkAttachmentConfig(target="net", aliases=["alias"])])


def test_ingress_network_gets_the_end_of_the_pool(cluster: Simulation) -> None:
    cluster.settle()
    ingress = cluster.view.get(Network, "ingress")
    assert ingress is not None
    assert (ingress.ipam.config[0].subnet, ingress.ipam.config[0].gateway) == ("10.255.224.0/19", "10.255.224.1")


def test_networks_get_subnets_that_do_not_overlap_those_of_others(cluster: Simulation) -> None:
    explicit = add_network(cluster, "10.0.1.0/25")
    cluster.commit(PutObject(Network(id="next", spec=NetworkSpec(name="next", driver="overlay", enable_ipv6=True))))
    cluster.settle()
    chosen = cluster.view.get(Network, "next")
    assert chosen is not None
    assert explicit.ipam.config[0].subnet == "10.0.1.0/25"
    assert [pool.subnet for pool in chosen.ipam.config] == ["10.0.2.0/24", "fd5a:6f61:6c01::/64"]
    assert 4096 <= explicit.vni != chosen.vni >= 4096


def test_subnet_of_removed_network_is_reserved_until_its_tasks_stop(cluster: Simulation) -> None:
    old = add_network(cluster)
    cluster.create("web", spec_on_network(1))
    cluster.work()
    cluster.commit(*service_removal_changes(cluster.view, cluster.service("web")), DeleteObject(old))
    new = NetworkSpec(name="new", driver="overlay")
    cluster.commit(PutObject(Network(id="meanwhile", spec=new)))
    cluster.settle()
    cluster.work()
    cluster.commit(PutObject(Network(id="later", spec=replace(new, name="later"))))
    cluster.settle()
    networks = [cluster.view.get(Network, id) for id in ("meanwhile", "later")]
    assert [network.ipam.config[0].subnet for network in networks if network] == ["10.0.2.0/24", "10.0.1.0/24"]
    assert old.vni not in [network.vni for network in networks if network]


def test_services_get_a_virtual_ip_and_tasks_addresses(cluster: Simulation) -> None:
    add_network(cluster)
    cluster.create("web", spec_on_network(2))
    service = cluster.service("web")
    addresses = [task.networks_attachments[0].addresses for task in cluster.tasks("web")]
    assert service.endpoint.virtual_ips[0].addr == "10.0.1.2/24"
    assert addresses == [["10.0.1.3/24"], ["10.0.1.4/24"]]
    assert cluster.tasks("web")[0].networks_attachments[0].aliases == ["alias"]


def test_freed_address_is_not_reused_immediately(cluster: Simulation) -> None:
    add_network(cluster)
    cluster.create("web", spec_on_network(1))
    cluster.work()
    for last in range(4, 8):
        cluster.report(
            cluster.running("web")[0],
            msgspec.json.decode(b'"failed"', type=type(cluster.running("web")[0].status.state)),
        )
        cluster.advance(6)
        assert cluster.running("web")[0].networks_attachments[0].addresses == [f"10.0.1.{last}/24"]


def test_full_network_reports_error_and_recovers(cluster: Simulation) -> None:
    add_network(cluster, "10.9.0.0/29")
    cluster.create("web", spec_on_network(8))
    cluster.work()
    assert len(cluster.running("web")) == 4  # 8 addresses minus network, gateway, VIP and broadcast
    assert errors(cluster) == {"no available addresses on network net: remove tasks or use a larger subnet"}
    cluster.create("other", spec_on_network(1, "other"))
    cluster.work()
    assert cluster.running("other") == []
    cluster.update("web", spec_on_network(2))
    cluster.work()
    assert len(cluster.running("other")) == 1
    assert errors(cluster) | errors(cluster, "other") == set()


def test_auto_assigned_ports_are_stable_and_unique(cluster: Simulation) -> None:
    ports = EndpointSpec(ports=[PortConfig(target_port=80), PortConfig(target_port=53, protocol="udp")])
    for name in ("one", "two"):
        cluster.create(name, replace(spec(1, name), endpoint_spec=ports))
    chosen = {name: [port.published_port for port in cluster.service(name).endpoint.ports] for name in ("one", "two")}
    assert chosen == {"one": [30000, 30000], "two": [30001, 30001]}
    extended = replace(ports, ports=[PortConfig(target_port=81), *ports.ports])
    cluster.update("two", replace(spec(1, "two"), endpoint_spec=extended))
    assert [port.published_port for port in cluster.service("two").endpoint.ports] == [30002, 30001, 30001]


def test_tasks_spread_over_nodes(cluster: Simulation) -> None:
    cluster.create("web", spec(7))
    assert sorted(tasks_per_node(cluster).values()) == [2, 2, 3]


def test_a_new_service_goes_to_the_nodes_with_the_least_tasks(cluster: Simulation) -> None:
    cluster.create("big", spec(1, "big"))
    cluster.create("web", spec(2))
    assert not set(tasks_per_node(cluster)) & set(tasks_per_node(cluster, "big"))


def test_tasks_spread_over_the_values_of_a_preference_first(cluster: Simulation) -> None:
    spread = PlacementPreference(spread=SpreadOver(spread_descriptor="node.labels.zone"))
    cluster.create("web", spec(8, placement=Placement(preferences=[spread])))
    assert tasks_per_node(cluster) == {"node0": 2, "node1": 2, "node2": 4}


def test_cpu_reservations_limit_placement(cluster: Simulation) -> None:
    reserved = ResourceRequirements(reservations=Reservation(nano_cpus=3 * 10**9))
    cluster.create("web", spec(5, resources=reserved))
    assert sorted(tasks_per_node(cluster)) == ["", "node0", "node1", "node2"]
    assert errors(cluster) == {"no suitable node (insufficient CPUs: 3 requested, at most 1 available)"}
    cluster.add_node("node3")
    cluster.settle()
    assert tasks_per_node(cluster)["node3"] == 1


def test_missing_generic_resource_blocks_placement(cluster: Simulation) -> None:
    gpu = GenericResource(discrete=DiscreteGenericResource(kind="gpu", value=1))
    cluster.create("web", spec(1, resources=ResourceRequirements(reservations=Reservation(generic_resources=[gpu]))))
    assert errors(cluster) == {"no suitable node (insufficient gpu: 1 requested, none available)"}


def test_free_capacity_in_pending_error_refreshes_once_a_minute(cluster: Simulation) -> None:
    """Otherwise every task exit would rewrite the status of all pending tasks."""

    def spec_with_reservation(name: str, cpus: int, count: int = 1) -> ServiceSpec:
        reserved = ResourceRequirements(reservations=Reservation(nano_cpus=cpus * 10**9))
        return spec(count, name, resources=reserved)

    cluster.create("others", spec_with_reservation("others", 2, 3))
    cluster.create("web", spec_with_reservation("web", 5))
    cluster.work()
    first = errors(cluster)
    cluster.update("others", spec_with_reservation("others", 2, 0))
    cluster.work()
    assert errors(cluster) == first == {"no suitable node (insufficient CPUs: 5 requested, at most 2 available)"}
    cluster.advance(60)
    assert errors(cluster) == {"no suitable node (insufficient CPUs: 5 requested, at most 4 available)"}


def test_host_ports_are_taken_once_on_each_node(cluster: Simulation) -> None:
    ports = [PortConfig(target_port=80, published_port=8080, publish_mode="host")]
    cluster.create("web", replace(spec(4), endpoint_spec=EndpointSpec(ports=ports)))
    assert sorted(tasks_per_node(cluster)) == ["", "node0", "node1", "node2"]
    assert errors(cluster) == {"no suitable node (host-mode port 8080/tcp already in use on 3 nodes)"}


def test_replicas_on_one_node_are_limited(cluster: Simulation) -> None:
    cluster.create("web", spec(4, placement=Placement(max_replicas=1)))
    assert sorted(tasks_per_node(cluster)) == ["", "node0", "node1", "node2"]
    assert errors(cluster) == {"no suitable node (max replicas per node limit reached: 3 nodes have 1 task)"}


def test_scheduling_error_lists_every_reason(cluster: Simulation) -> None:
    cluster.set_node("node2", availability="drain")
    cluster.create("web", spec(1, placement=Placement(constraints=["node.labels.zone == b"])))
    expected = "no suitable node (constraint node.labels.zone == b not satisfied on 2 nodes; 1 node is drained)"
    assert errors(cluster) == {expected}
    assert (cluster.health().state, cluster.health().reason) == ("troubled", expected)


def test_unschedulable_tasks_do_not_block_later_batches(cluster: Simulation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "BATCH_SIZE", 3)
    nowhere = Placement(constraints=["node.labels.zone == nowhere"])
    cluster.commit(PutObject(Service(id="stuck", spec=spec(8, "stuck", placement=nowhere))))
    for name in ("one", "two", "three"):
        cluster.commit(PutObject(Service(id=name, spec=spec(4, name))))
    cluster.settle()
    assert len(errors(cluster, "stuck")) == 1
    for name in ("one", "two", "three"):
        assert sorted(tasks_per_node(cluster, name).values()) == [1, 1, 2]


def test_a_thousand_tasks_are_placed_quickly() -> None:
    cluster = Simulation()
    for number in range(50):
        cluster.add_node(f"node{number:02}")
    started = time.process_time()
    cluster.commit(PutObject(Service(id="web", spec=spec(1000))))
    while (batch := next_batch(cluster.queue, cluster.view)) is not None:
        cluster.commit(*batch.changes)
    assert sorted(set(tasks_per_node(cluster).values())) == [20]
    assert time.process_time() - started < 5


def test_pinned_service_stays_on_its_node_and_reports_reason() -> None:
    cluster = Simulation()
    for name in ("laptop", "other"):
        cluster.add_node(name)
    pin = NodePin(node_id="laptop", reason="./data is a directory on node laptop")
    cluster.create("web", ServiceSpec(name="web", task_template=template(placement=Placement(pinned=pin))))
    cluster.work()
    assert [task.node_id for task in cluster.running("web")] == ["laptop"]
    cluster.set_node("laptop", availability="drain")
    cluster.work()
    errors = [task.status.err for task in cluster.tasks("web") if task.status.err]
    assert errors == ["no suitable node (./data is a directory on node laptop; 1 node is drained)"]


def test_tasks_are_placed_on_node_with_external_volume(cluster: Simulation) -> None:
    for number, volumes in enumerate(([], ["other"], [])):
        node = cluster.view.get(Node, f"node{number}")
        assert node is not None
        cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=volumes))))
    mount = Mount(type="volume", source="old", target="/d", volume_options=VolumeOptions(labels={EXTERNAL_LABEL: ""}))
    service_spec = spec(2)
    container = replace(service_spec.task_template.container_spec or ContainerSpec(), mounts=[mount])
    cluster.create(
        "web", replace(service_spec, task_template=replace(service_spec.task_template, container_spec=container))
    )
    assert errors(cluster) == {"no suitable node (external volume old not found on any node)"}
    node = cluster.view.get(Node, "node1")
    assert node is not None
    cluster.commit(PutObject(replace(node, description=replace(node.description, volumes=["old"]))))
    cluster.settle()
    assert tasks_per_node(cluster) == {"node1": 2}
