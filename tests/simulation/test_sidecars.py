"""Tests how managers admit, place, move and roll back sidecar groups. The order of starts and stops is the worker's part."""

from typing import Any

import pytest
from msgspec.structs import replace

from common.auth.caller import DEPLOY, Caller
from common.compose.names import COMPOSE_MODE_LABEL, STACK_LABEL
from common.errors import Conflict, Forbidden, InvalidArgument, NotFound
from common.model import Deployment, Node, Service, ServiceSpec, Stack, Task, TaskState
from common.model.service import Autoscale
from common.model.slot_pin import PATH_MISSING, PATH_NON_EMPTY
from common.model.task import ClosedPorts
from common.one_off import ONE_OFF_LABEL
from common.reasons import Reason
from manager.dispatcher.standby_selections import StandbySelections
from manager.dispatcher.standby_tasks import build_standby_tasks
from manager.loops.updates.rollback import roll_back_service
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.revisions import default_rollback_revision, get_stack_revision
from manager.stacks.services.rerun import start_service
from manager.state.services.repin import plan_repin
from manager.state.status.problems import find_port_problem
from manager.state.tasks.scale import with_replica_count
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import CommitEvent, PutObject
from manager.validation.admission import admit_new_service, admit_service_update
from manager.validation.confinement import confinement_violation
from tests.harness.deploy_user import as_deploy_user
from tests.harness.store_invariants import find_invariant_violations
from tests.simulation.project_specs import with_container
from tests.simulation.shutdowns import edit_node, report_shutdown
from tests.simulation.sidecar_servers import NODES, Entry, Servers, service, sharer
from tests.simulation.volumes import SimulatedVolume
from tests.simulation.worker import Behavior, Fault

REPLICATED = {"data": {"x-shoal": {"copies": 2, "failover_after": "30s"}}}
USER = Caller(name="dev", role=DEPLOY, stacks=("shop",))


def test_chain_and_several_sharers_stay_together_through_drains_and_failures() -> None:
    cluster = Servers()
    group = {
        "vpn": service(),
        "app": sharer(deploy={"replicas": 2}),
        "debug": sharer(owner="app2", key="pid"),
        "app2": sharer(),
    }
    cluster.up(**group)
    visited = [cluster.node_of(*group)]
    cluster.change_node(visited[0], availability="drain")
    visited.append(cluster.node_of(*group))
    cluster.change_node(visited[1], state="down")
    visited.append(cluster.node_of(*group))
    assert sorted(visited) == [*NODES]

    cluster.change_node(visited[1], state="ready")
    cluster.change_leader()
    cluster.advance(60)
    assert {task.node_id for task in cluster.view.all(Task) if task.status.state is TaskState.RUNNING} == {visited[2]}


def test_sharer_brings_two_running_owners_together() -> None:
    cluster = Servers()
    owners = {"vpn": service(), "db": service()}
    cluster.up(**owners)
    assert cluster.node_of("vpn") != cluster.node_of("db")
    cluster.up(**owners, app=sharer(pid="service:db"))
    assert cluster.node_of("vpn", "db", "app") in NODES


def test_drain_waits_for_the_images_of_all_members() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer("other"))
    before = cluster.node_of("vpn", "app")
    for node in NODES:
        edit_node(cluster, node, "description", standby_versions={cluster.named("vpn").id: 1})
    cluster.change_node(before, availability="drain")
    assert cluster.node_of("vpn", "app") == before

    (owner,) = cluster.running(cluster.named("vpn").id)
    (target,) = owner.image_wait.node_ids
    pulls = build_standby_tasks(cluster.view, "shop", target, StandbySelections(lambda *_: None))
    edit_node(cluster, target, "description", standby_versions={task.id: task.spec_version.index for task in pulls})
    cluster.advance(10)
    assert cluster.node_of("vpn", "app") == target


def test_group_leaves_a_node_that_shuts_down() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    before = cluster.node_of("vpn", "app")
    report_shutdown(cluster, before)
    cluster.advance(10)
    assert cluster.node_of("vpn", "app") != before


@pytest.mark.parametrize("node", NODES)
def test_constraint_of_a_sharer_places_and_moves_the_group(node: str) -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer(node=f"=={node}"))
    assert cluster.node_of("vpn", "app") == node
    plan = cluster.up(vpn=service(), app=sharer(node=f"!={node}"))
    assert "service shop_vpn restarts, because it moves to another node with shop_app" in plan.notes
    assert cluster.node_of("vpn", "app") != node
    assert cluster.named("app").update_status.state == "completed"


def test_group_starts_where_all_reservations_fit() -> None:
    cluster = Servers()
    for node in ("a", "c"):
        resources = cluster.view.get(Node, node).description.resources
        edit_node(cluster, node, "description", resources=replace(resources, nano_cpus=3 * 10**9))
    half = {"resources": {"reservations": {"cpus": "2"}}}
    cluster.up(vpn=service(deploy=half), app=sharer(deploy=half))
    assert cluster.node_of("vpn", "app") == "b"


@pytest.mark.parametrize("holder", NODES)
def test_running_owner_moves_to_the_host_path_of_a_new_sharer(holder: str) -> None:
    cluster = Servers()
    for node in NODES:
        state = PATH_NON_EMPTY if node == holder else PATH_MISSING
        edit_node(cluster, node, "description", host_paths={"/srv/media": state})
    cluster.up(vpn=service())
    cluster.up(vpn=service(), app=sharer(volumes=["/srv/media:/media:ro"]))
    assert cluster.node_of("vpn", "app") == holder


def test_conflicting_constraints_are_reported() -> None:
    cluster = Servers()
    plan = cluster.up(vpn=service(node="==a"), app=sharer(node="==b"))
    assert "it must run on one node with shop_vpn, but no node satisfies" in str(plan.notes)
    assert cluster.node_of("vpn") == "a"
    assert "it runs next to service shop_vpn on node a" in cluster.explain("app")
    assert "node.hostname==b" in cluster.explain("app")


def test_host_path_of_a_sharer_pins_the_group_until_it_is_repinned() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer(volumes=["/srv/downloads:/downloads"]))
    node = cluster.node_of("vpn", "app")
    cluster.change_node(node, availability="drain")
    assert not cluster.images("vpn", "app")
    assert "host path /srv/downloads" in cluster.explain("vpn")
    assert "waiting for service shop_vpn" in cluster.explain("app")

    target = next(other for other in NODES if other != node)
    cluster.commit(*plan_repin(cluster.view, "shop_app", cluster.view.get(Node, target)).changes)
    cluster.advance(60)
    assert cluster.node_of("vpn", "app") == target


def test_sharer_never_starts_without_its_data() -> None:
    cluster = Servers()
    vpn = service(node="==a", volumes=["/srv/keys:/keys"])
    cluster.up(vpn=vpn, app=service(volumes=["/srv/downloads:/downloads"]))
    node = cluster.node_of("app")
    assert node != "a"
    cluster.up(vpn=vpn, app=sharer(volumes=["/srv/downloads:/downloads"]))
    assert {task.node_id for task in cluster.tasks(cluster.named("app").id)} <= {node, ""}
    assert "on node a, but host path /srv/downloads is on" in cluster.named("app").update_status.message


def deploy_with_volume(holder: str, **app: Any) -> tuple[Servers, SimulatedVolume]:
    cluster = Servers()
    services = {"vpn": service(), "app": sharer(**app)}
    services[holder]["volumes"] = ["data:/data"]
    cluster.up(REPLICATED, **services)
    volume = SimulatedVolume(cluster, "shop_data")
    replicate(volume)
    return cluster, volume


@pytest.mark.parametrize("holder", ["vpn", "app"])
@pytest.mark.parametrize("is_noticed", [False, True])
def test_deploy_to_a_sharer_waits_for_the_failover_of_its_group(holder: str, is_noticed: bool) -> None:
    group = {"vpn": service(), "app": sharer()}
    group[holder] |= {"volumes": ["data:/data"]}
    volumes = {"data": {"x-shoal": {"copies": 2}}}
    cluster = Servers()
    cluster.up(volumes, **group)
    replicate(SimulatedVolume(cluster, "shop_data"))
    home = cluster.node_of(*group)

    cluster.step = lambda task, step=cluster.step: task.node_id != home and step(task)
    if is_noticed:
        cluster.set_node(home, state="down")
    cluster.up(volumes, settle_time=3, **group | {"app": group["app"] | {"image": "next"}})
    cluster.set_node(home, state="down")
    cluster.advance(120)
    assert cluster.images("app") == ["next"]
    assert cluster.node_of(*group) != home


def replicate(volume: SimulatedVolume) -> None:
    for _ in range(5):
        volume.run_round()
        volume.cluster.advance(2)


@pytest.mark.parametrize("holder", ["vpn", "app"])
def test_group_keeps_running_until_its_volume_has_left_a_drained_node(holder: str) -> None:
    cluster, volume = deploy_with_volume(holder)
    node = cluster.node_of("vpn", "app")
    volume.move_phase = "copying"
    cluster.set_node(node, availability="drain")
    replicate(volume)
    assert cluster.node_of("vpn", "app") == node

    volume.move_phase = SimulatedVolume(cluster).move_phase
    replicate(volume)
    assert cluster.node_of("vpn", "app") == volume.placement.primary != node


@pytest.mark.parametrize("holder", ["vpn", "app"])
@pytest.mark.parametrize("excluded", NODES)
def test_group_fails_over_to_a_node_that_suits_all_members(holder: str, excluded: str) -> None:
    cluster, volume = deploy_with_volume(holder, node=f"!={excluded}")
    node = cluster.node_of("vpn", "app")
    cluster.set_node(node, state="down")
    cluster.advance(120)
    assert cluster.node_of("vpn", "app") == volume.placement.primary
    assert volume.placement.primary not in (node, excluded)

    cluster.change_node(node, state="ready")
    assert cluster.node_of("vpn", "app") == volume.placement.primary


def test_group_waits_for_the_node_with_its_only_copy() -> None:
    cluster = Servers()
    cluster.up({"data": {}}, vpn=service(), app=sharer(volumes=["data:/data"]))
    replicate(SimulatedVolume(cluster, "shop_data"))
    node = cluster.node_of("vpn", "app")
    before = {task.id for task in cluster.view.all(Task) if should_task_run(task)}
    cluster.change_node(node, state="down")
    assert "volume shop_data is on" in cluster.explain("vpn")
    cluster.change_node(node, state="ready")
    assert {task.id for task in cluster.view.all(Task) if should_task_run(task)} == before


def test_owner_with_a_port_is_updated_stop_first_on_its_node() -> None:
    cluster = Servers()
    cluster.up(vpn=service(ports=["80:80"]), app=sharer())
    node = cluster.node_of("vpn", "app")
    counts = set()

    def count_owners() -> None:
        counts.add(sum(task.status.state is TaskState.RUNNING for task in cluster.tasks(cluster.named("vpn").id)))

    cluster.interrupt = count_owners
    plan = cluster.up(vpn=service("next", ports=["80:80"]), app=sharer())
    assert "service shop_app restarts, because it shares a namespace with shop_vpn" in plan.notes
    assert counts == {0, 1}
    assert cluster.images("vpn") == ["next"]
    assert cluster.node_of("vpn", "app") == node


@pytest.mark.parametrize(("owner", "app"), [("broken", "next"), ("next", "broken")])
def test_failed_update_rolls_back_the_whole_group(owner: str, app: str) -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer(), other=service())
    cluster.up(vpn=service(owner), app=sharer(app), other=service("next"))
    cluster.advance(120)  # the exits of a sharer are retried while its owner may be starting
    assert cluster.images("vpn", "app", "other") == ["good", "good", "next"]
    assert cluster.node_of("vpn", "app") in NODES


class PortMovingServers(Servers):
    """Allows for the commit in which a port has moved to another spec, but the allocator has yet to update the endpoints."""

    def check_commit(self, event: CommitEvent) -> None:
        if all(each.endpoint.spec == each.spec.endpoint_spec for each in self.view.all(Service)):
            super().check_commit(event)


@pytest.mark.parametrize("port", ["8080:8080", {"target": 8080, "published": 8080, "mode": "host"}])
@pytest.mark.parametrize("owner_existed", [False, True])
def test_rollback_takes_back_the_port_and_route_from_a_new_owner(port: str | Entry, owner_existed: bool) -> None:
    cluster = PortMovingServers()
    claims: Entry = {"ports": [port], "x-shoal": {"web": "shop.example.com:8080"}}
    earlier = {"vpn": service()} if owner_existed else {}
    cluster.up(app=service(**claims), **earlier)
    vpn = service(**claims | {"ports": [port, "51820:51820/udp"]})
    cluster.up(vpn=vpn, app=sharer("broken"))
    cluster.advance(120)
    assert cluster.images("vpn", "app") == ["good", "good"]
    assert cluster.named("app").update_status.state == "rollback_completed"
    remaining = [] if owner_existed else [51820]
    for key, numbers, routes in (("app", [8080], 1), ("vpn", remaining, 0)):
        assert [each.published_port for each in cluster.named(key).endpoint.ports] == numbers
        assert len(cluster.named(key).spec.web) == routes
    assert not [*find_invariant_violations(cluster.view)]


class BrokenOwnerServers(PortMovingServers):
    """The image "sick" never becomes healthy. As on a real node, a sharer does not start while `vpn` is broken."""

    def behavior(self, task: Task) -> Behavior:
        image = self.image_of(task)
        if image == "sick":
            fault = Fault(TaskState.STARTING, 3, TaskState.RUNNING, "unhealthy container", Reason.UNHEALTHY)
            return Behavior(fault=fault, start_time=3)
        if image == "broken":
            return Behavior(fault=Fault(TaskState.RUNNING, 1, error="bad key"))
        if task_spec(self.view, task).container_spec.network_mode.startswith("service:") and self._is_vpn_broken():
            return Behavior(prepare_time=3600)
        return super().behavior(task)

    def _is_vpn_broken(self) -> bool:
        return self.named("vpn").spec.task_template.container_spec.image.startswith(("broken", "sick"))


@pytest.mark.parametrize("restart", ["any", "none"])
@pytest.mark.parametrize(("owner", "cause"), [("broken", "bad key"), ("sick", "unhealthy container")])
def test_broken_new_owner_rolls_back_its_sharer_until_it_is_fixed(owner: str, cause: str, restart: str) -> None:
    cluster = BrokenOwnerServers()
    cluster.up(app=service(ports=["8080:8080"]))
    deploy = {"restart_policy": {"condition": restart}}
    cluster.up(vpn=service(owner, ports=["8080:8080"], deploy=deploy), app=sharer("next"))
    app = cluster.named("app")
    assert cluster.images("app") == ["good"]
    assert app.update_status.state == "rollback_completed"
    assert app.update_status.message.endswith(f"vpn, whose namespace it shares, failed: {cause}")
    assert [port.published_port for port in app.endpoint.ports] == [8080]

    cluster.up(vpn=service(ports=["8080:8080"], deploy=deploy), app=sharer("next"))
    assert cluster.images("vpn", "app") == ["good", "next"]


def test_new_owner_that_fits_no_node_gives_the_port_back() -> None:
    cluster = PortMovingServers()
    cluster.up(app=service(ports=["8080:8080"]))
    cluster.up(vpn=service(node="==missing", ports=["8080:8080"]), app=sharer("next"))
    app = cluster.named("app")
    assert cluster.images("app") == ["good"]
    assert "whose namespace it shares, failed: no suitable node" in app.update_status.message
    assert [port.published_port for port in app.endpoint.ports] == [8080]


def test_broken_new_owner_rolls_back_an_indirect_sharer() -> None:
    cluster = BrokenOwnerServers()
    cluster.up(app=service())
    cluster.up(vpn=service("broken"), proxy=sharer(), app=sharer("next", owner="proxy"))
    assert cluster.images("app") == ["good"]
    assert cluster.named("app").update_status.state == "rollback_completed"


def test_port_moves_to_the_owner_again_after_a_rollback() -> None:
    cluster = PortMovingServers()
    cluster.up(app=service(ports=["8080:8080"]))
    for image in ("broken", "next"):
        cluster.up(vpn=service(ports=["8080:8080"]), app=sharer(image))
        cluster.advance(120)
    assert cluster.images("vpn", "app") == ["good", "next"]
    assert [port.published_port for port in cluster.named("vpn").endpoint.ports] == [8080]


@pytest.mark.parametrize("ports", [[], ["8080:8080"]])  # with a port, the new owner counts as a renamed service
def test_rollback_joins_the_owner_that_has_replaced_the_earlier_one(ports: list[str]) -> None:
    cluster = Servers()
    cluster.up(vpn=service(ports=ports), app=sharer())
    cluster.up(wg=service("next", ports=ports), app=sharer("broken", owner="wg"))
    cluster.advance(120)
    assert cluster.images("wg", "app") == ["good" if ports else "next", "good"]
    assert cluster.named("app").spec.task_template.container_spec.network_mode == "service:shop_wg"
    assert cluster.named("app").update_status.state == "rollback_completed"
    assert cluster.node_of("wg", "app") in NODES


@pytest.mark.parametrize("owner", ["good", "next"])
def test_rollback_restores_a_dissolved_group(owner: str) -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(vpn=service(owner, deploy={"replicas": 3}), app=service("broken"))
    cluster.advance(120)
    assert cluster.images("vpn", "app") == ["good", "good"]
    assert cluster.node_of("vpn", "app") in NODES


def test_update_whose_owner_was_removed_pauses_until_the_stack_is_rolled_back() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(app=service("broken"))
    assert "`shoal rollback shop`" in cluster.named("app").update_status.message

    (stack,) = cluster.view.all(Stack)
    target = get_stack_revision(stack, default_rollback_revision(stack))
    prepared = prepare_deployment("shop", Deployment(project=target.project))
    cluster.commit(*plan_deploy(cluster.view, prepared, Vault(bytes(32)), restored=target, ids=cluster.new_id).changes)
    cluster.advance(60)
    assert cluster.images("vpn", "app") == ["good", "good"]
    assert cluster.node_of("vpn", "app") in NODES


def test_rollback_spares_a_member_that_an_earlier_deploy_updated() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(vpn=service("next"), app=sharer())
    cluster.up(vpn=service("next"), app=sharer("next"))
    cluster.commit(*roll_back_service(cluster.view, cluster.named("app")).changes)
    cluster.advance(60)
    assert cluster.images("vpn", "app") == ["next", "good"]


def test_new_sharer_starts_while_its_owner_waits_for_the_sharers_port() -> None:
    class PortServers(Servers):
        def behavior(self, task: Task) -> Behavior:
            if self.image_of(task) == "routed" and task.status.reason != Reason.PORT_WAIT:
                return Behavior(fault=Fault(TaskState.STARTING, 0, TaskState.STARTING, "closed", Reason.PORT_WAIT))
            is_open = self.image_of(task) != "routed" or self.images("app") == ["listening"]
            return Behavior(start_time=0 if is_open else 1000)

    cluster = PortServers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(vpn=service("routed"), app=sharer("listening"))
    assert cluster.images("vpn", "app") == ["routed", "listening"]


def test_sharer_starts_while_the_health_check_of_its_updated_owner_needs_it() -> None:
    class ProxyServers(Servers):
        def behavior(self, task: Task) -> Behavior:
            is_blocked = self.image_of(task) == "checked" and self.images("app") != ["proxy"]
            return Behavior(start_time=1000 if is_blocked else 0)

    cluster = ProxyServers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(vpn=service("checked"), app=sharer("proxy"))
    assert cluster.images("vpn", "app") == ["checked", "proxy"]


@pytest.mark.parametrize(("key", "is_reported"), [("network_mode", False), ("pid", True)])
def test_closed_port_is_reported_once_a_sharer_has_had_time_to_open_it(key: str, is_reported: bool) -> None:
    cluster = Servers()
    cluster.up(vpn=service(ports=["80:80"]), app=sharer(key=key), settle_time=5)
    (owner,) = cluster.running(cluster.named("vpn").id)
    cluster.commit(PutObject(replace(owner, status=replace(owner.status, closed_ports=ClosedPorts(ports=[80])))))
    assert bool(find_port_problem(cluster.view, cluster.named("vpn"))) is is_reported

    cluster.advance(30)
    assert "does not listen on port 80" in find_port_problem(cluster.view, cluster.named("vpn")).text


def test_sharer_says_that_its_owner_is_stopped_and_resumes_with_it() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    node = cluster.node_of("vpn", "app")
    cluster.commit(PutObject(replace(cluster.named("vpn"), stopped=True)))
    cluster.change_node(node, availability="drain")
    assert "waiting for service shop_vpn, whose namespace it shares: that service is stopped" in cluster.explain("app")
    cluster.commit(*start_service(cluster.view, cluster.named("vpn"), cluster.new_id))
    cluster.advance(30)
    assert cluster.node_of("vpn", "app") != node


@pytest.mark.parametrize(
    ("owner", "app", "error"),
    [
        ({"replicas": 2}, {}, "shop_vpn must not have more than one replica, because shop_app shares"),
        ({"mode": "global"}, {}, "must have the mode replicated"),
        ({"update_config": {"order": "start-first"}}, {}, "must use the stop-first order"),
        ({"rollback_config": {"order": "start-first"}}, {}, "must use the stop-first order"),
        ({}, {"mode": "global"}, "shop_app cannot be global"),
    ],
)
def test_deploy_that_breaks_a_rule_is_rejected(owner: Entry, app: Entry, error: str) -> None:
    with pytest.raises(DeployRejected, match=error):
        Servers().up(app=sharer(deploy=app), vpn=service(deploy=owner))


def test_one_deploy_can_form_or_dissolve_a_group() -> None:
    cluster = Servers()
    apart = {"app": service(), "vpn": service(deploy={"replicas": 2})}
    cluster.up(**apart)
    cluster.up(app=sharer(), vpn=service())
    assert cluster.node_of("vpn", "app") in NODES
    cluster.up(**apart)
    assert cluster.images("vpn") == ["good", "good"]


def test_api_cannot_break_the_rules() -> None:
    cluster = Servers()
    cluster.up(vpn=service(), app=sharer())
    cluster.up(stack="blog", db=service())
    vpn = cluster.named("vpn")
    in_cycle = with_container(vpn.spec, pid_mode="service:shop_app")
    rejected: dict[str, ServiceSpec] = {
        "more than one replica": with_replica_count(vpn.spec, 2),
        "autoscaled": replace(vpn.spec, autoscale=Autoscale(min=1, max=2, cpu=0.5)),
        "same stack": replace(vpn.spec, labels={**vpn.spec.labels, STACK_LABEL: "blog"}),
        "deployed with `shoal up`": replace(vpn.spec, labels={STACK_LABEL: "shop"}),
        "cycle": in_cycle,
    }
    for error, spec in rejected.items():
        with pytest.raises(InvalidArgument, match=error):
            admit_service_update(cluster.view, vpn, spec)
    assert admit_service_update(cluster.view, vpn, with_replica_count(vpn.spec, 0)).spec != vpn.spec

    extra = replace(cluster.named("app").spec, name="shop_extra")
    for owner in ("blog_db", "shop_missing"):
        with pytest.raises(NotFound, match=f"{owner}, which is not a service of its stack"):
            admit_new_service(cluster.view, "id", with_container(extra, network_mode=f"service:{owner}"))
    with pytest.raises(InvalidArgument, match="development node"):
        admit_new_service(cluster.view, "id", with_container(extra, network_mode="container:vpn"))


@pytest.mark.parametrize("key", ["network_mode", "ipc", "pid"])
def test_deploy_user_shares_only_with_services_of_the_stack(key: str) -> None:
    cluster = Servers()
    cluster.up(stack="blog", db=service())
    with as_deploy_user():
        cluster.up(vpn=service(), app=sharer(key=key))
        app = cluster.named("app")
        assert not confinement_violation(cluster.view, app.spec, app.spec.task_template, USER)
        field = key if key == "network_mode" else f"{key}_mode"
        with pytest.raises(Forbidden, match="namespaces of service blog_db"):
            admit_service_update(cluster.view, app, with_container(app.spec, **{field: "service:blog_db"}))
    assert cluster.node_of("vpn", "app") in NODES


ADMIN_SETTINGS = [{"privileged": True}, {"pid": "host"}, {"cap_add": ["NET_ADMIN"]}, {"volumes": ["/:/host:ro"]}]


@pytest.mark.parametrize("setting", ADMIN_SETTINGS)
def test_deploy_user_cannot_reach_an_admins_setting_through_a_group(setting: Entry) -> None:
    cluster = Servers()
    services = {"vpn": service(), "tool": sharer(**setting), "app": service(network_mode="service:vpn")}
    cluster.up(**services)
    with as_deploy_user():
        for key in ("vpn", "app"):
            member = cluster.named(key)
            assert "shop_tool" in confinement_violation(cluster.view, member.spec, member.spec.task_template, USER)
            with pytest.raises(Forbidden, match="not allowed to share namespaces with shop_tool"):
                admit_service_update(cluster.view, member, with_container(member.spec, args=["sh"]))
        with pytest.raises(Forbidden, match="not allowed to share namespaces with shop_tool"):
            admit_new_service(cluster.view, "id", replace(cluster.named("app").spec, name="shop_extra"))
        assert not cluster.up(**services).changed


def test_admin_cannot_unknowingly_give_privileges_to_a_users_sharer() -> None:
    cluster = Servers()
    with as_deploy_user():
        cluster.up(vpn=service(), app=sharer(key="pid"))
    vpn = cluster.named("vpn")
    with pytest.raises(Conflict, match="shop_app, which a user with the deploy role has configured"):
        admit_service_update(cluster.view, vpn, with_container(vpn.spec, privileged=True))
    assert cluster.up(vpn=service(privileged=True), app=sharer(key="pid")).changed

    cluster.up(vpn=service(privileged=True), app=sharer("broken", key="pid"))
    cluster.advance(120)
    assert cluster.images("app") == ["good"]  # the admin has deployed that version too


@pytest.mark.parametrize("image", ["broken", "admins"])
@pytest.mark.parametrize("stays", [True, False])
def test_users_version_never_runs_next_to_an_admins_new_privileges(image: str, stays: bool) -> None:
    cluster = Servers()
    with as_deploy_user():
        cluster.up(vpn=service(), app=sharer("users", key="pid", deploy={"replicas": 2}))

    def check_users_version_is_stopped() -> None:
        if cluster.named("vpn").spec.task_template.container_spec.privileged:
            live = filter(should_task_run, cluster.view.all(Task))
            assert "users" not in map(cluster.image_of, live)

    cluster.interrupt = check_users_version_is_stopped
    app = sharer(image, key="pid") if stays else service(image)
    cluster.up(vpn=service(privileged=True), app=app)
    cluster.advance(120)
    if image == "admins":
        assert cluster.images("vpn", "app") == ["good", "admins"]
        assert cluster.named("app").update_status.state == "completed"
        with pytest.raises(Conflict, match="deploy role has configured this version of service shop_app"):
            roll_back_service(cluster.view, cluster.named("app"))

    cluster.up(vpn=service(), app=sharer("users", key="pid"))
    assert cluster.images("vpn", "app") == ["good", "users"]


def test_admin_cannot_connect_a_users_service_to_a_privileged_one() -> None:
    cluster = Servers()
    with as_deploy_user():
        cluster.up(vpn=service(), app=sharer())
    extra = replace(cluster.named("app").spec, confined=False)
    tool = with_container(replace(extra, name="shop_tool"), network_mode="", privileged=True)
    cluster.commit(PutObject(admit_new_service(cluster.view, "tool", tool)))
    bridge = with_container(replace(extra, name="shop_bridge"), pid_mode="service:shop_tool")
    with pytest.raises(Conflict, match="not allowed to share namespaces with shop_tool"):
        admit_new_service(cluster.view, "bridge", bridge)


@pytest.mark.parametrize("mode", ["replicated", "replicated-job"])
def test_one_off_label_does_not_hide_a_users_sharer(mode: str) -> None:
    cluster = Servers()
    labels = {COMPOSE_MODE_LABEL: "true", ONE_OFF_LABEL: "true"}
    with as_deploy_user():
        cluster.up(vpn=service(), app=sharer(key="pid", deploy={"labels": labels, "mode": mode}))
    vpn = cluster.named("vpn")
    with pytest.raises(Conflict, match="shop_app, which a user with the deploy role has configured"):
        admit_service_update(cluster.view, vpn, with_container(vpn.spec, privileged=True))
    if mode == "replicated":
        with pytest.raises(InvalidArgument, match="more than one replica"):
            admit_service_update(cluster.view, vpn, with_replica_count(vpn.spec, 2))


@pytest.mark.parametrize("change", [{"availability": "drain"}, {"state": "down"}], ids=["drain", "failover"])
@pytest.mark.parametrize("holders", ["ab", "ac", "a"])
def test_volume_follows_the_device_of_another_member(change: dict[str, str], holders: str) -> None:
    cluster = Servers()
    for node in NODES:
        state = PATH_NON_EMPTY if node in holders else PATH_MISSING
        edit_node(cluster, node, "description", host_paths={"/dev/net/tun": state})
    cluster.up(REPLICATED, vpn=service(devices=["/dev/net/tun:/dev/net/tun"]), app=sharer(volumes=["data:/data"]))
    volume = SimulatedVolume(cluster, "shop_data")
    replicate(volume)

    cluster.set_node("a", **change)
    for _ in range(6):
        if "availability" in change:
            replicate(volume)
        cluster.advance(40)

    if holders == "a":
        assert (volume.placement.primary == "a") == ("availability" in change)
    else:
        assert cluster.node_of("vpn", "app") == holders[1]


@pytest.mark.parametrize(
    ("logging", "is_linked"),
    [
        ({"driver": "syslog", "options": {"syslog-address": "tcp://127.0.0.1:24224"}}, True),
        ({"driver": "gelf", "options": {"gelf-address": "udp://localhost:24224"}}, True),
        ({"driver": "fluentd"}, True),
        ({"driver": "syslog", "options": {"syslog-address": "tcp://127.0.0.1:514"}}, False),
        ({"driver": "syslog", "options": {"syslog-address": "tcp://logs.internal:24224"}}, False),
    ],
)
def test_service_runs_next_to_its_loopback_log_server(logging: Entry, is_linked: bool) -> None:
    cluster = Servers()
    log = service(node="==c", ports=["127.0.0.1:24224:514"])
    cluster.up(api=service(logging=logging), web=service(logging=logging, deploy={"replicas": 3}), log=log)
    assert (cluster.node_of("api") == "c") == is_linked
    assert {task.node_id for task in cluster.running(cluster.named("web").id)} == {*NODES}
