"""Simulates the shutdown and the boot of a node's host."""

from msgspec.structs import replace

from common.model import Node, ServiceSpec
from common.model.web import WebRoute
from common.protocol.wire import ShutdownReport
from manager.dispatcher.node_shutdown import with_shutdown_report
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation, template
from tests.simulation.volumes import SimulatedVolume

WEB = ServiceSpec(name="web", task_template=template(), web=[WebRoute(host="shop.example.com", port=80)])


def edit_node(sim: Simulation, id: str, part: str, **fields: object) -> None:
    node = sim.view.get(Node, id)
    sim.commit(PutObject(replace(node, **{part: replace(getattr(node, part), **fields)})))


def report_shutdown(sim: Simulation, id: str, *, can_wait: bool = True, **fields: object) -> None:
    report = ShutdownReport(can_wait=can_wait, **fields)
    sim.commit(PutObject(with_shutdown_report(sim.view, sim.view.get(Node, id), report)))
    sim.settle()


def boot(sim: Simulation, id: str) -> None:
    edit_node(sim, id, "status", state="ready", shutdown=None)


def deploy_volume(sim: Simulation, spec: ServiceSpec) -> SimulatedVolume:
    sim.create("db", spec)
    volume = SimulatedVolume(sim)
    volume.run_round()
    volume.run_round()
    return volume
