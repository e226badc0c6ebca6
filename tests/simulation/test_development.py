"""Tests the runtime policy of a development node, and what happens to deployed stacks when a node's `dev` setting changes."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.compose.runtime_policy import COMPOSE_POLICY, DEVELOPMENT_POLICY, SWARM_POLICY, runtime_policy
from common.errors import Conflict, Forbidden, InvalidArgument
from common.model import Deployment, Network, Service, Task, TaskState
from common.model.stack import ProjectOrigin
from common.model.stop_reason import StopReason
from common.model.task import ContainerStatus
from common.reasons import Reason
from common.volume_inheritance import renewed_version
from manager.stacks.deploys.planner import plan_deploy, plan_one_off
from manager.stacks.plans.plan import DeployPlan, DeployRejected
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.revisions import deployment_from_revision, find_stack
from manager.stacks.services.one_off import OneOffOptions
from manager.stacks.services.rerun import start_service
from manager.state.overlay_view import view_after_changes
from manager.state.services.health import assess_health
from manager.state.services.stable_version import is_marked_stable
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import PutObject
from manager.validation.admission import admit_forced_restart, admit_service_update
from tests.harness.deploy_user import as_deploy_user
from tests.simulation.cluster import Simulation
from tests.simulation.shutdowns import edit_node
from tests.simulation.worker import Behavior, Fault

VAULT = Vault(bytes(32))
PORT = {"ports": ["8000:80"]}


class Laptop(Simulation):
    """Simulates one node, on which the image "broken" crashes and "migration" completes."""

    def __init__(self, *, dev: bool = True) -> None:
        super().__init__()
        self.fails = lambda task: self.image_of(task) == "broken"
        self.add_node("laptop")
        self.set_dev(dev)

    def behavior(self, task: Task) -> Behavior:
        if task.status.state is TaskState.RUNNING and self.image_of(task) == "migration":
            return Behavior(fault=Fault(TaskState.RUNNING, result=TaskState.COMPLETE))
        return super().behavior(task)

    def set_dev(self, dev: bool) -> None:
        edit_node(self, "laptop", "description", is_development=dev)
        self.advance(60)

    def up(self, stack: str, services: dict[str, Any], **fields: Any) -> DeployPlan:
        return self.deploy(stack, {"services": services}, **fields)

    def deploy(self, stack: str, project: dict[str, Any], **fields: Any) -> DeployPlan:
        deployment = Deployment(project=project, origin=ProjectOrigin(directory="/src"), **fields)
        prepared = prepare_deployment(stack, deployment)
        planned = plan_deploy(self.view, prepared, VAULT, ids=self.new_id)
        self.commit(*planned.changes)
        self.advance(30)
        return planned.plan

    def named(self, name: str) -> Service:
        (found,) = self.view.find(Service, "name", name)
        return found

    def image_of(self, task: Task) -> str:
        return task_spec(self.view, task).container_spec.image.removesuffix(":latest")

    def running_images(self, name: str) -> list[str]:
        return [self.image_of(task) for task in self.running(self.named(name).id)]

    def ports(self, name: str) -> list[int]:
        return [port.published_port for port in self.named(name).endpoint.ports]

    def stop(self, name: str) -> None:
        self.commit(PutObject(replace(self.named(name), stopped=True)))
        self.advance(5)

    def start(self, name: str) -> None:
        self.commit(*start_service(self.view, self.named(name), self.new_id))
        self.advance(30)

    def reboot(self, state: TaskState = TaskState.SHUTDOWN, reason: str = Reason.NODE_SHUT_DOWN, code: int = 0) -> None:
        running = [task for task in self.view.all(Task) if task.status.state is TaskState.RUNNING]
        exit = {"state": state, "container_status": ContainerStatus(exit_code=code)}
        ended = [replace(task, status=replace(task.status, **exit).with_reason(reason)) for task in running]
        self.commit(*map(PutObject, ended))
        self.advance(30)


def live_task_ids(laptop: Laptop) -> dict[str, set[str]]:
    by_name = {each.spec.name: laptop.tasks(each.id) for each in laptop.view.all(Service)}
    live = {name: {task.id for task in tasks if should_task_run(task)} for name, tasks in by_name.items()}
    return {name: ids for name, ids in live.items() if ids}


def service(
    image: str = "good", restart: str = "none", deploy: dict[str, Any] | None = None, **keys: Any
) -> dict[str, Any]:
    common = {"labels": {COMPOSE_MODE_LABEL: "true"}, "restart_policy": {"condition": restart}}
    return {"image": image, "deploy": common | (deploy or {}), **keys}


@pytest.mark.parametrize("restart", ["none", "any"])
def test_crashing_code_replaces_all_replicas_and_fails_the_deploy(restart: str) -> None:
    laptop = Laptop()
    for image in ("good", "broken"):
        laptop.up("app", {"web": service(image, restart, {"replicas": 3}, **PORT)})
    assert laptop.running_images("app_web") == []
    assert laptop.named("app_web").update_status.state == "completed"
    assert find_stack(laptop.view, "app").current_revision.status == "failed"

    laptop.up("app", {"web": service("fixed", restart, {"replicas": 3}, **PORT)})
    assert laptop.running_images("app_web") == ["fixed"] * 3
    assert laptop.ports("app_web") == [8000]


@pytest.mark.parametrize(("dev", "deploy"), [(False, {}), (True, {"update_config": {"failure_action": "rollback"}})])
def test_crashing_code_is_rolled_back_in_production_or_on_request(dev: bool, deploy: dict[str, Any]) -> None:
    laptop = Laptop(dev=dev)
    for image in ("good", "broken"):
        laptop.up("app", {"web": service(image, deploy=deploy, **PORT)})
    assert laptop.running_images("app_web") == ["good"]


def test_service_with_an_update_config_keeps_its_stable_version_through_failed_updates() -> None:
    laptop = Laptop()
    pausing = {"update_config": {"failure_action": "pause"}}
    laptop.up("app", {"web": service(deploy=pausing)})
    stable = laptop.named("app_web")
    assert is_marked_stable(laptop.view, stable)

    laptop.up("app", {"web": service("broken", deploy=pausing)})
    assert laptop.named("app_web").fallback.spec_version == stable.spec_version.index

    rolling_back = {"update_config": {"failure_action": "rollback"}}
    laptop.up("app", {"web": service("broken", deploy=rolling_back, command=["retry"])})
    assert laptop.running_images("app_web") == ["good"]


@pytest.mark.parametrize(
    ("state", "reason"), [(TaskState.SHUTDOWN, Reason.NODE_SHUT_DOWN), (TaskState.FAILED, Reason.NODE_FAILED)]
)
def test_boot_starts_only_services_with_a_restart_policy(state: TaskState, reason: str) -> None:
    laptop = Laptop()
    project = {"web": service(deploy={"replicas": 2}, **PORT), "tool": service(restart="any")}
    laptop.up("app", project)
    laptop.reboot(state, reason)
    assert {*live_task_ids(laptop)} == {"app_tool"}
    assert laptop.named("app_web").stopped
    assert laptop.ports("app_web") == []

    laptop.up("app", project)
    assert laptop.running_images("app_web") == ["good"] * 2


@pytest.mark.parametrize(("code", "running"), [(0, []), (137, ["good"])])
def test_boot_starts_an_on_failure_service_only_after_an_unclean_exit(code: int, running: list[str]) -> None:
    laptop = Laptop()
    laptop.up("app", {"db": service(restart="on-failure")})
    laptop.reboot(code=code)
    assert laptop.running_images("app_db") == running


def test_orphan_keeps_its_task_until_it_is_removed_on_request() -> None:
    laptop = Laptop()
    feature = {"web": service(), "db": service(volumes=["/data"])}
    laptop.up("app", feature)
    tasks = live_task_ids(laptop)
    assert "not in the compose file: db" in "".join(laptop.up("app", {"web": service()}).notes)
    assert not laptop.up("app", feature).changed
    assert live_task_ids(laptop) == tasks

    laptop.up("app", {"web": service()}, remove_orphans=True)
    assert {*live_task_ids(laptop)} == {"app_web"}


def test_projects_take_turns_on_a_port() -> None:
    laptop = Laptop()
    laptop.up("one", {"web": service(**PORT)})
    with pytest.raises(DeployRejected, match="stop it with `shoal stop one_web`"):
        laptop.up("two", {"web": service(**PORT)})

    laptop.stop("one_web")
    laptop.up("two", {"web": service(**PORT)})
    assert (laptop.ports("one_web"), laptop.ports("two_web")) == ([], [8000])
    with pytest.raises(Conflict, match=r"cannot start service one_web: port '8000' .* service 'two_web'"):
        laptop.start("one_web")

    laptop.stop("two_web")
    laptop.start("one_web")
    assert (laptop.ports("one_web"), laptop.ports("two_web")) == ([8000], [])


def test_exited_service_releases_its_port_and_a_forced_restart_waits_for_it() -> None:
    laptop = Laptop()
    laptop.up("one", {"web": service("broken", **PORT)})
    laptop.up("two", {"web": service(**PORT)})
    with pytest.raises(Conflict, match="two_web"):
        laptop.start("one_web")

    laptop.fails = lambda task: False
    laptop.commit(PutObject(admit_forced_restart(laptop.view, laptop.named("one_web"))))
    laptop.advance(30)
    assert laptop.ports("one_web") == []
    assert "port 8000 is in use" in laptop.tasks(laptop.named("one_web").id)[-1].status.err

    laptop.stop("two_web")
    assert laptop.ports("one_web") == [8000]
    assert laptop.running_images("one_web") == ["broken"]


def test_changing_the_setting_switches_the_policy_without_a_restart() -> None:
    laptop = Laptop(dev=False)
    project = {"web": service(**PORT)}
    laptop.up("app", project)
    laptop.up("swarm", {"web": {"image": "good"}})
    tasks = live_task_ids(laptop)
    for dev, policy in ((True, DEVELOPMENT_POLICY), (False, COMPOSE_POLICY)):
        laptop.set_dev(dev)
        assert runtime_policy(laptop.named("app_web").spec.labels) == policy
        assert runtime_policy(laptop.named("swarm_web").spec.labels) == SWARM_POLICY
        assert not laptop.up("app", project).changed
        assert live_task_ids(laptop) == tasks

    laptop.reboot()
    assert laptop.running_images("app_web") == ["good"]


def test_rollback_in_production_does_not_restore_the_development_policy() -> None:
    laptop = Laptop()
    for image in ("first", "second"):
        laptop.up("app", {"web": service(image)})
    laptop.set_dev(False)

    stack = find_stack(laptop.view, "app")
    target = stack.revisions[0]
    prepared = prepare_deployment("app", deployment_from_revision(stack, target, VAULT, ""))
    planned = plan_deploy(laptop.view, prepared, VAULT, restored=target, ids=laptop.new_id)
    laptop.commit(*planned.changes)
    assert runtime_policy(laptop.named("app_web").spec.labels) == COMPOSE_POLICY
    laptop.advance(30)
    assert laptop.running_images("app_web") == ["first"]


def test_stopped_service_does_not_take_its_port_back_when_the_node_becomes_production() -> None:
    laptop = Laptop()
    laptop.up("one", {"web": service(**PORT)})
    laptop.stop("one_web")
    laptop.up("two", {"web": service(**PORT)})
    laptop.set_dev(False)
    assert (laptop.ports("one_web"), laptop.ports("two_web")) == ([], [8000])

    laptop.remove(laptop.named("two_web").id)
    laptop.advance(30)
    laptop.start("one_web")
    assert laptop.ports("one_web") == [8000]
    assert runtime_policy(laptop.named("one_web").spec.labels) == COMPOSE_POLICY


def test_label_from_a_client_does_not_select_the_development_policy() -> None:
    laptop = Laptop(dev=False)
    project = {"services": {"web": service(deploy={"labels": {COMPOSE_MODE_LABEL: "development"}})}}
    planned = plan_deploy(laptop.view, prepare_deployment("app", Deployment(project=project)), VAULT)
    (created,) = (change.object for change in planned.changes if isinstance(change.object, Service))
    assert runtime_policy(created.spec.labels) == COMPOSE_POLICY


@pytest.mark.parametrize("dev", [True, False])
@pytest.mark.parametrize("is_stopped", [True, False])
def test_failed_migration_blocks_an_unchanged_application_only_in_development(dev: bool, is_stopped: bool) -> None:
    laptop = Laptop(dev=dev)
    web = service(depends_on={"migrate": {"condition": "service_completed_successfully"}})
    laptop.up("app", {"migrate": service("migration"), "web": web})
    assert all(assess_health(laptop.view, each).started for each in laptop.view.all(Service))
    if is_stopped:
        laptop.stop("app_web")

    laptop.up("app", {"migrate": service("broken"), "web": web})
    assert all(assess_health(laptop.view, each).started for each in laptop.view.all(Service)) != dev
    assert laptop.running_images("app_web") == ([] if dev and is_stopped else ["good"])

    laptop.up("app", {"migrate": service("migration"), "web": web})
    assert laptop.running_images("app_web") == ["good"]


@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED])
@pytest.mark.parametrize("batches", [(1, 1), (2,)])
def test_containers_that_a_user_stops_stay_stopped_until_the_next_deploy(
    state: TaskState, batches: tuple[int, ...]
) -> None:
    laptop = Laptop()
    project = {"web": service(restart="any", deploy={"replicas": 2}, **PORT)}
    laptop.up("app", project)
    for count in batches:
        assert not laptop.named("app_web").stopped
        running = laptop.running(laptop.named("app_web").id)
        status = replace(running[0].status, state=state).with_reason(Reason.STOPPED_BY_USER)
        laptop.commit(*(PutObject(replace(task, status=status)) for task in running[:count]))
        laptop.advance(30)
        assert len(laptop.running_images("app_web")) == len(running) - count
    assert laptop.named("app_web").stopped
    assert laptop.ports("app_web") == []

    laptop.up("app", project)
    assert laptop.running_images("app_web") == ["good"] * 2


@pytest.mark.parametrize("is_stopped", [False, True])
@pytest.mark.parametrize(
    ("dev", "dependencies", "db_image", "renewed"),
    [
        (True, ["db", "web"], "good", {"app_db", "app_web"}),  # the command names no service
        (True, ["db"], "good", {"app_web"}),
        (True, ["db"], "newer", {"app_db", "app_web"}),
        (False, ["db", "web"], "good", set()),
    ],
)
def test_volumes_are_renewed_for_requested_services_and_changed_dependencies(
    dev: bool, dependencies: list[str], db_image: str, renewed: set[str], is_stopped: bool
) -> None:
    laptop = Laptop(dev=dev)
    web = service(volumes=["/modules"], depends_on=["db"])
    laptop.up("app", {"web": web, "db": service(volumes=["/data"])})
    if is_stopped:
        laptop.stop("app_web")
        laptop.stop("app_db")

    project = {"web": web, "db": service(db_image, volumes=["/data"])}
    laptop.up("app", project, renew_volumes=True, dependencies=dependencies)
    assert {each.spec.name for each in laptop.view.all(Service) if renewed_version(each.spec.labels)} == renewed
    assert laptop.running_images("app_web") == ["good"]
    assert not laptop.up("app", project).changed


def test_external_network_of_the_node_is_accepted_only_in_development() -> None:
    laptop = Laptop()
    project = {"services": {"web": service(networks=["shared"])}, "networks": {"shared": {"external": True}}}
    with pytest.raises(DeployRejected, match="create it with `shoal network create shared`"):
        laptop.deploy("app", project, local_networks=["other"])

    laptop.deploy("app", project, local_networks=["shared"])
    spec = laptop.named("app_web").spec
    (network,) = spec.task_template.container_spec.local_networks
    assert (network.target, network.aliases) == ("shared", ["web"])
    assert not laptop.deploy("app", project).changed

    laptop.set_dev(False)
    with pytest.raises(DeployRejected, match="create it with the overlay driver"):
        laptop.deploy("app", project, local_networks=["shared"])
    with pytest.raises(InvalidArgument, match="networks: shared is not supported"):
        admit_service_update(laptop.view, laptop.named("app_web"), spec)


@pytest.mark.parametrize("key", ["network_mode", "ipc", "pid"])
def test_other_nodes_reject_a_shared_namespace(key: str) -> None:
    project = {"web": service(**{key: "container:db"})}
    assert Laptop().up("app", project).changed
    with pytest.raises(DeployRejected, match=f"{key}: container:db is not supported because containers may run"):
        Laptop(dev=False).up("app", project)


@pytest.mark.parametrize("deploy", [{}, {"update_config": {"failure_action": "rollback"}}])
def test_task_with_volumes_from_is_prepared_after_its_owner_and_follows_its_updates(deploy: dict[str, Any]) -> None:
    laptop = Laptop()
    web = service(deploy=deploy, volumes_from=["db"], depends_on=["db"])
    laptop.rejects = lambda task: laptop.image_of(task) == "missing"
    laptop.up("app", {"db": service("missing"), "web": web})
    assert [task.node_id for task in laptop.tasks(laptop.named("app_web").id)] == [""]

    seen: set[str] = set()
    for image, changes in (("first", {}), ("second", {}), ("third", {"command": ["new"]})):
        laptop.up("app", {"web": web | changes, "db": service(image)})
        (running,) = laptop.running(laptop.named("app_web").id)
        assert running.id not in seen
        seen.add(running.id)

    project = {"web": web | changes, "db": service("fourth")}
    laptop.up("app", project, only=["db"])
    assert live_task_ids(laptop)["app_web"] == {running.id}
    assert "has no effect" not in str(laptop.up("app", project))
    assert live_task_ids(laptop)["app_web"] != {running.id}
    assert not laptop.up("app", project).changed

    with pytest.raises(DeployRejected, match="volumes_from: service:app_db is not supported"):
        Laptop(dev=False).up("app", {"db": service(), "web": web})


@pytest.mark.parametrize("deploy", [{}, {"update_config": {"failure_action": "rollback"}}])
@pytest.mark.parametrize("ipam", [{}, {"ipam": {"config": [{"subnet": "10.77.0.0/24"}]}}])
def test_network_with_new_settings_is_recreated_with_its_services(ipam: dict[str, Any], deploy: dict[str, Any]) -> None:
    laptop = Laptop()
    services = {"db": service(deploy=deploy), "web": service(deploy=deploy, depends_on=["db"], **PORT)}
    services["tool"] = service(networks=["other"])
    laptop.deploy("app", {"services": services, "networks": {"default": ipam, "other": {}}})
    before = live_task_ids(laptop)

    internal = {"services": services, "networks": {"default": {**ipam, "internal": True}, "other": {}}}
    with pytest.raises(
        DeployRejected, match="must be recreated for its new settings, but is also used by service app_web"
    ):
        laptop.deploy("app", internal, only=["db"])
    laptop.deploy("app", internal)

    (network,) = laptop.view.find(Network, "name", "app_default")
    assert network.spec.internal
    for name in ("app_db", "app_web"):
        (task,) = laptop.running(laptop.named(name).id)
        assert network.id in {attachment.network_id for attachment in task.networks_attachments}
    assert live_task_ids(laptop)["app_tool"] == before["app_tool"]
    assert find_stack(laptop.view, "app").current_revision.status == "succeeded"
    assert not laptop.deploy("app", internal).changed

    laptop.set_dev(False)
    with pytest.raises(DeployRejected, match="cannot be changed in place"):
        laptop.deploy("app", {"services": services, "networks": {"default": ipam, "other": {}}})


def test_update_has_not_started_before_the_updater_has_seen_it() -> None:
    laptop = Laptop()
    laptop.up("app", {"web": service()})
    prepared = prepare_deployment("app", Deployment(project={"services": {"web": service("newer")}}))
    committed = view_after_changes(laptop.view, plan_deploy(laptop.view, prepared, VAULT).changes)
    (updated,) = committed.find(Service, "name", "app_web")
    assert not assess_health(committed, updated).started


@pytest.mark.parametrize(
    "keys",
    [
        {"network_mode": "container:other"},
        {"ipc": "container:other"},
        {"pid": "container:other"},
        {"volumes_from": ["container:other"]},
        {"networks": ["shared"]},
    ],
)
def test_only_admins_can_use_single_machine_keys(keys: dict[str, Any]) -> None:
    laptop = Laptop()
    project = {"services": {"web": service(**keys)}, "networks": {"shared": {"external": True}}}
    with as_deploy_user(), pytest.raises(Forbidden, match=r"is not allowed to (set|use)"):
        laptop.deploy("shop", project, local_networks=["shared"])
    assert laptop.deploy("shop", project, local_networks=["shared"]).changed


def test_one_off_that_lost_its_client_does_not_block_a_new_network() -> None:
    laptop = Laptop()
    services = {"web": service()}
    laptop.up("app", services)
    prepared = prepare_deployment("app", Deployment(project={"services": services}, only=["web"]))
    laptop.commit(*plan_one_off(laptop.view, prepared, VAULT, OneOffOptions("a")).changes)
    laptop.advance(5)
    (task,) = laptop.tasks(laptop.named("app_web-run-a").id)
    status = replace(task.status, state=TaskState.FAILED, stop_reason=StopReason.CLIENT_DISCONNECTED)
    laptop.commit(PutObject(replace(task, status=status)))
    laptop.advance(60)

    plan = laptop.deploy("app", {"services": services, "networks": {"default": {"internal": True}}})
    assert ("app_web-run-a", "remove") in [(step.name, step.action) for step in plan.steps]
    assert laptop.running(laptop.named("app_web").id)
