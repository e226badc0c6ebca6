"""Tests where a new project path starts if the stack has a volume for the whole project, in virtual time."""

import pytest
from msgspec.structs import replace

from common.model.service import Placement
from tests.simulation.cluster import Simulation
from tests.simulation.volumes import volume_service_spec


@pytest.mark.parametrize(("constraints", "node"), [([], "a"), (["node.id==b"], "b")])
def test_new_path_starts_next_to_the_project_unless_it_is_constrained(constraints: list[str], node: str) -> None:
    sim = Simulation()
    sim.add_node("a")
    sim.create("app", volume_service_spec("app", "shop_path."))
    sim.work()
    sim.add_node("b")

    spec = volume_service_spec("db", "shop_path.data")
    template = replace(spec.task_template, placement=Placement(constraints=constraints))
    sim.create("db", replace(spec, task_template=template))
    sim.work()
    assert [task.node_id for task in sim.running("db")] == [node]
