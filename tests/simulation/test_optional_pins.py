"""Tests later deploys of a service that started on the node with its host path instead of its project's node, in virtual time."""

import pytest
from msgspec.structs import replace

from common.compose.names import PINNED_NODE_KEY
from common.model import TaskState
from common.model.slot_pin import PATH_MISSING, PATH_NON_EMPTY
from manager.stacks.plans.plan import DeployRejected
from manager.store.base import PutObject
from tests.simulation.eligibility import Entry, Servers, service

CONFIG, MEDIA = "/srv/shop/config", "/srv/media"


def web(node: str = "b", *, optional: bool, config: str = CONFIG, mode: str = "rw", **keys: object) -> Entry:
    """Return the service as a client on `node` sends it."""
    pin = {"id": node, "reason": "./config is a folder", "optional": optional}
    return service(volumes=[f"{config}:/config:{mode}", f"{MEDIA}:/media:ro"], **{PINNED_NODE_KEY: pin}, **keys)


def create_servers() -> Servers:
    sim = Servers()
    for id in "abc":
        sim.describe(id, host_paths={CONFIG: PATH_MISSING, MEDIA: PATH_NON_EMPTY if id == "c" else PATH_MISSING})
    return sim


def start_on_media_node(mode: str = "rw") -> Servers:
    sim = create_servers()
    sim.up(web=web(optional=True, mode=mode))
    assert sim.nodes_of() == ["c"]
    return sim


def list_notes(sim: Servers, entry: Entry) -> str:
    return " ".join(sim.plan(web=entry).plan.notes)


@pytest.mark.parametrize("mode", ["rw", "ro"])
@pytest.mark.parametrize("client_node", ["a", "b"])
def test_service_stays_with_its_host_path_when_its_project_gets_files(mode: str, client_node: str) -> None:
    sim = start_on_media_node(mode)
    (task,) = sim.live()
    with_files = web(client_node, optional=False, mode=mode)
    assert "stays with its host paths on node c" in list_notes(sim, with_files)

    for _ in range(2):
        sim.up(web=with_files)
        assert [each.id for each in sim.live()] == [task.id]


@pytest.mark.parametrize("mode", ["rw", "ro"])
def test_service_stays_with_its_host_path_when_it_gets_another_mount(mode: str) -> None:
    sim = start_on_media_node(mode)
    entry = web(optional=False, mode=mode)
    entry["volumes"].insert(0, "/srv/shop/themes:/themes:ro")
    assert "stays with its host paths on node c" in list_notes(sim, entry)

    sim.up(web=entry)
    assert sim.nodes_of() == ["c"]


def test_constraint_moves_the_service_to_its_project() -> None:
    sim = start_on_media_node("ro")
    sim.up(web=web(optional=False, mode="ro", deploy={"placement": {"constraints": ["node.hostname==b"]}}))
    assert sim.nodes_of() == ["b"]


def test_deploy_from_another_directory_names_the_data_that_it_leaves() -> None:
    sim = start_on_media_node()
    assert f"its data stays in {CONFIG}" in list_notes(sim, web(optional=True, config="/root/config"))
    with pytest.raises(DeployRejected, match=f"data is in {CONFIG} on node c"):
        sim.plan(web=web("a", optional=True, config="/root/config"))


def test_pin_is_binding_while_a_manager_would_treat_it_so() -> None:
    sim = create_servers()
    old = sim.node("a")
    sim.commit(PutObject(replace(old, spec=replace(old.spec, role="manager"))))
    sim.describe("a", engine=replace(old.description.engine, engine_version="28.0.0+shoal.0.8.0"))
    sim.up(web=web(optional=True))
    assert sim.nodes_of() == ["b"]


@pytest.mark.parametrize("change", [{"reason": "./config is a file"}, {"optional": False}])
def test_job_does_not_rerun_because_its_files_change_its_pin(change: Entry) -> None:
    sim = Servers()
    job = web(optional=True, deploy={"mode": "replicated-job"})
    sim.up(web=job)
    (task,) = sim.live()
    sim.report(task, TaskState.COMPLETE)
    sim.advance(60)

    plan = sim.plan(web=job | {PINNED_NODE_KEY: job[PINNED_NODE_KEY] | change}).plan
    assert {step.action for step in plan.steps} == {"keep"}
