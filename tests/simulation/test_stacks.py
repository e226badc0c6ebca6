"""Tests on the simulated cluster, with generated projects, that a stack's plan predicts exactly what a deploy does."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, GitOpsSource, Network, PinnedImage, Secret, Service, Stack, Task, TaskState
from manager.stacks.deploys.capacity import add_capacity_errors_to_plan
from manager.stacks.deploys.planner import PlannedDeploy, plan_deploy
from manager.stacks.gitops.builds import queue_commit, start_attempt
from manager.stacks.gitops.gitops import enable_gitops_sync, plan_commit_deploy
from manager.stacks.plans.plan import DeployRejected
from manager.stacks.plans.translate import prepare_deployment
from manager.stacks.removal.teardown import plan_stack_removal
from manager.state.services.health import assess_health
from manager.state.tasks.runs import start_job_run
from manager.state.tasks.slots import should_task_run
from manager.state.vault import Vault
from manager.store.base import PutObject
from tests.simulation.cluster import Simulation

pytestmark = pytest.mark.long

VAULT = Vault(bytes(32))
NAMES = st.sampled_from(["web", "db", "cache"])
TEXTS = st.sampled_from(["a", "b", "1", "true", "x=y"])


def optional_keys(**keys: st.SearchStrategy[Any]) -> st.SearchStrategy[dict[str, Any]]:
    """Return a strategy for dictionaries with any subset of the keys."""
    return st.fixed_dictionaries({}, optional=keys)


DEPLOY = optional_keys(
    replicas=st.integers(0, 3),
    labels=st.dictionaries(TEXTS, TEXTS, max_size=2),
    update_config=optional_keys(parallelism=st.integers(0, 2), order=st.sampled_from(["start-first", "stop-first"])),
    restart_policy=optional_keys(condition=st.sampled_from(["any", "none"]), max_attempts=st.integers(0, 3)),
    placement=optional_keys(constraints=st.just(["node.platform.os==linux"]), max_replicas_per_node=st.integers(0, 4)),
    resources=optional_keys(
        limits=optional_keys(cpus=st.just("0.5"), pids=st.integers(0, 9)),
        reservations=optional_keys(memory=st.just("64m")),
    ),
    endpoint_mode=st.sampled_from(["vip", "dnsrr"]),
)
SERVICE = optional_keys(
    command=st.one_of(TEXTS, st.lists(TEXTS, max_size=2)),
    environment=st.one_of(
        st.dictionaries(
            TEXTS.filter(str.isalpha), st.none() | TEXTS | st.integers(-(1 << 63), (1 << 64) - 1), max_size=3
        ),
        st.lists(TEXTS, max_size=2, unique=True),
    ),
    tty=st.booleans(),
    init=st.none() | st.booleans(),
    stop_grace_period=st.sampled_from(["0s", "5s"]),
    healthcheck=optional_keys(test=st.just("true"), retries=st.integers(0, 3), disable=st.booleans()),
    networks=st.sampled_from([[], ["default"], {"front": {"aliases": ["www"]}}, ["front", "default"]]),
    secrets=st.sampled_from([[], ["key"], [{"source": "key", "target": "/k", "mode": 0o400}]]),
    volumes=st.sampled_from([[], ["data:/data"], ["/x", "/etc:/etc:ro"]]),
    logging=optional_keys(driver=st.just("local"), options=st.just({"max-size": "1m"})),
    dns=TEXTS.map(lambda _: "10.0.0.1"),
    cap_add=st.sampled_from([[], ["NET_ADMIN"]]),
    deploy=DEPLOY,
)
PROJECT = st.builds(
    lambda services, content: Deployment(
        project={
            "services": {name: {"image": "busybox", **service} for name, service in services.items()},
            "networks": {"front": {}},
            "volumes": {"data": {}},
            "secrets": {"key": {}},
        },
        contents={"secrets.key": content},
    ),
    st.dictionaries(NAMES, SERVICE, min_size=1),
    st.sampled_from([b"one", b"two"]),
)


RUN_ONCE_DEPLOY = {"restart_policy": {"condition": "none"}, "labels": {COMPOSE_MODE_LABEL: "true"}}


def two_node_cluster() -> Simulation:
    cluster = Simulation()
    for name in ("one", "two"):
        cluster.add_node(name, cpus=64)
    cluster.settle()
    return cluster


def plan(cluster: Simulation, deployment: Deployment) -> PlannedDeploy:
    return plan_deploy(cluster.view, prepare_deployment("shop", deployment), VAULT, ids=cluster.new_id)


def deploy_and_settle(cluster: Simulation, deployment: Deployment) -> PlannedDeploy:
    planned = plan(cluster, deployment)
    if planned.changes:
        cluster.commit(*planned.changes)
    cluster.advance(120)
    return planned


def live_task_ids(cluster: Simulation) -> dict[str, set[str]]:
    """Return the IDs of the tasks that should be running, by service name."""
    task_ids: dict[str, set[str]] = {}
    for task in cluster.view.all(Task):
        if should_task_run(task):
            task_ids.setdefault(task.name.partition(".")[0], set()).add(task.id)
    return task_ids


@settings(max_examples=60, deadline=None)
@given(PROJECT)
def test_an_unchanged_project_changes_nothing(wanted: Deployment) -> None:
    cluster = two_node_cluster()
    deploy_and_settle(cluster, wanted)
    before, revision = live_task_ids(cluster), cluster.view.revision
    redeployed = deploy_and_settle(cluster, wanted)
    assert (redeployed.plan.changed, redeployed.changes) == (False, [])
    assert live_task_ids(cluster) == before
    assert cluster.view.revision == revision


@settings(max_examples=60, deadline=None)
@given(PROJECT, PROJECT)
def test_tasks_restart_exactly_as_planned(first: Deployment, second: Deployment) -> None:
    cluster = two_node_cluster()
    deploy_and_settle(cluster, first)
    before = live_task_ids(cluster)
    annotated = add_capacity_errors_to_plan(cluster.view, plan(cluster, second))
    steps = {step.name: step for step in annotated.steps if step.kind == "service"}
    deploy_and_settle(cluster, second)
    after = live_task_ids(cluster)
    for name, ids in before.items():
        step = steps[name]
        if step.restarts:  # with start-first, the old task stays until the new one has a node
            assert step.scheduling_error or not ids & after.get(name, set()), f"{name} was planned to restart: {step}"
        elif step.action != "remove":
            surviving, expected = ids & after.get(name, set()), min(len(ids), len(after.get(name, set())))
            assert len(surviving) == expected, f"{name} was planned to keep its tasks: {step}"


def test_plan_warns_when_start_first_has_no_suitable_node() -> None:
    cluster = two_node_cluster()
    deploy_and_settle(cluster, Deployment(project={"services": {"web": {"image": "busybox", "command": "a"}}}))
    deploy_config = {"replicas": 2, "update_config": {"order": "start-first", "parallelism": 0}}
    deploy_config |= {"placement": {"max_replicas_per_node": 1}}
    second = Deployment(project={"services": {"web": {"image": "busybox", "deploy": deploy_config}}})
    (step,) = (
        step
        for step in add_capacity_errors_to_plan(cluster.view, plan(cluster, second)).steps
        if step.kind == "service"
    )
    assert (step.restarts, step.scheduling_error) == (
        1,
        "no suitable node (max replicas per node limit reached: 2 nodes have 1 task)",
    )
    before = live_task_ids(cluster)["shop_web"]
    deploy_and_settle(cluster, second)
    assert before < live_task_ids(cluster)["shop_web"]


def test_static_ip_may_use_network_created_in_same_deploy() -> None:
    cluster = two_node_cluster()
    networks = {"front": {"ipam": {"config": [{"subnet": "10.99.0.0/24"}]}}}
    web = {"image": "busybox", "networks": {"front": {"ipv4_address": "10.99.0.9"}}}
    deploy_and_settle(cluster, Deployment(project={"services": {"web": web}, "networks": networks}))
    assert len(live_task_ids(cluster)["shop_web"]) == 1


def test_new_leader_finishes_stack_removal() -> None:
    cluster = two_node_cluster()
    services = {"web": {"image": "busybox", "secrets": ["key"], "networks": ["front"]}}
    project = {"services": services, "networks": {"front": {}}, "secrets": {"key": {}}}
    deploy_and_settle(cluster, Deployment(project=project, contents={"secrets.key": b"x"}))
    cluster.commit(*plan_stack_removal(cluster.view, "shop")[0])
    assert cluster.view.count(Secret) == 1
    cluster.change_leader()
    cluster.advance(60)
    remaining = [network.spec.name for network in cluster.view.all(Network)]
    assert (remaining, cluster.view.count(Secret), cluster.view.count(Stack), cluster.view.count(Task)) == (
        ["ingress"],
        0,
        0,
        0,
    )


def test_service_from_earlier_release_is_kept_until_its_file_changes() -> None:
    cluster = two_node_cluster()
    old: dict[str, Any] = {"image": "busybox", "environment": {"A": "'1'"}}
    new = {**old, "environment": {"A": "1"}, "deploy": RUN_ONCE_DEPLOY}

    def redeploy(definition: dict[str, Any], **overrides: Any) -> set[str]:
        before = {"web": {**old, **overrides}}
        deploy_and_settle(
            cluster, Deployment(project={"services": {"web": {**definition, **overrides}}}, legacy_services=before)
        )
        return live_task_ids(cluster)["shop_web"]

    deploy_and_settle(cluster, Deployment(project={"services": {"web": old}}))
    before, revision = live_task_ids(cluster)["shop_web"], cluster.view.revision
    assert (redeploy(new), cluster.view.revision) == (before, revision)
    assert before < redeploy(new, deploy={"replicas": 2})
    assert before.isdisjoint(changed := redeploy(new, hostname="h"))
    unchanged_env_ids = redeploy({**new, "environment": old["environment"]}, hostname="h")
    assert changed.isdisjoint(unchanged_env_ids)
    assert unchanged_env_ids.isdisjoint(redeploy(new, hostname="h")), (
        "legacy settings must not apply once this release has deployed the service"
    )
    deploy_and_settle(cluster, Deployment(project={"services": {"web": old}}, keep_networks=True))
    stack_deploy_ids = live_task_ids(cluster)["shop_web"]
    assert stack_deploy_ids.isdisjoint(redeploy(new)), (
        "legacy settings must not apply to a service created by `stack deploy`"
    )


def test_completed_services_rerun_on_next_deploy() -> None:
    cluster = two_node_cluster()
    once: dict[str, Any] = {"image": "busybox", "deploy": RUN_ONCE_DEPLOY}
    depends_on = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    deployment = Deployment(
        project={"services": {"migrate": once, "load": {**once, **depends_on}, "web": {**once, **depends_on}}}
    )

    def running() -> dict[str, Task]:
        tasks = (task for task in cluster.view.all(Task) if task.status.state is TaskState.RUNNING)
        return {task.name.partition(".")[0].removeprefix("shop_"): task for task in tasks}

    def complete_task(name: str) -> None:
        cluster.report(running()[name], TaskState.COMPLETE)
        cluster.advance(60)

    deploy_and_settle(cluster, deployment)
    assert running().keys() == {"migrate"}
    complete_task("migrate")
    complete_task("load")
    assert running().keys() == {"web"}
    web = running()["web"]
    plan = deploy_and_settle(cluster, deployment).plan
    assert (plan.changed, [step.restarts for step in plan.steps if step.restarts]) == (True, [1, 1])
    assert running().keys() == {"migrate", "web"}
    complete_task("migrate")
    assert running().keys() == {"load", "web"}
    complete_task("load")
    assert running()["web"].id == web.id
    statuses = [assess_health(cluster.view, service) for service in cluster.view.all(Service)]
    assert [(health.state, health.ready) for health in statuses] == [("well", 1)] * 3


def find_service(cluster: Simulation, name: str) -> Service:
    (service,) = cluster.view.find(Service, "name", f"shop_{name}")
    return service


@pytest.mark.parametrize(("extension", "reruns"), [({"schedule": "@daily"}, 0), ({}, 1)])
def test_plan_predicts_whether_a_failed_job_runs_again(extension: dict[str, str], reruns: int) -> None:
    cluster = two_node_cluster()
    job = {"image": "busybox", "deploy": {**RUN_ONCE_DEPLOY, "mode": "replicated-job"}, "x-shoal": extension}
    deployment = Deployment(project={"services": {"job": job}})
    cluster.fails = lambda task: True
    deploy_and_settle(cluster, deployment)
    cluster.commit(PutObject(start_job_run(find_service(cluster, "job"), cluster.now)))
    cluster.advance(60)
    cluster.fails = lambda task: False
    plan = deploy_and_settle(cluster, deployment).plan
    completed = sum(task.status.state is TaskState.COMPLETE for task in cluster.view.all(Task))
    assert (plan.changed, completed) == (bool(reruns), reruns)


def test_git_commit_keeps_stopped_services_and_reruns_exited_ones_only_if_it_changes_the_stack() -> None:
    cluster = two_node_cluster()
    source = GitOpsSource(url="https://git.example/shop", role="admin")
    cluster.commit(*enable_gitops_sync(cluster.view, "shop", source, VAULT))

    def push(web_image: str) -> set[str]:
        images = {"web": web_image, "mail": "mail", "migrate": "migrate"}
        services = {name: {"image": image, "deploy": RUN_ONCE_DEPLOY} for name, image in images.items()}
        (stack,) = cluster.view.all(Stack)
        attempt = cluster.new_id()
        stack = queue_commit(stack, f"{len(stack.builds):040x}", cluster.now, retry=False)
        cluster.commit(PutObject(start_attempt(stack, attempt, cluster.now, 0)))
        prepared = prepare_deployment("shop", Deployment(project={"services": services}, build_attempt=attempt))
        cluster.commit(*plan_commit_deploy(cluster.view, prepared, VAULT).changes)
        cluster.advance(60)
        return {*live_task_ids(cluster)}

    push("web:1")
    cluster.commit(PutObject(replace(find_service(cluster, "mail"), stopped=True)))
    cluster.report(cluster.running(find_service(cluster, "migrate").id)[0], TaskState.COMPLETE)
    cluster.advance(60)
    assert push("web:1") == {"shop_web"}
    assert push("web:2") == {"shop_web", "shop_migrate"}


def test_two_services_swap_their_routes_in_one_deploy() -> None:
    cluster = two_node_cluster()
    for hosts in (("live", "next"), ("next", "live")):
        routes = dict(zip(("blue", "green"), hosts, strict=True))
        services = {
            name: {"image": "web", "x-shoal": {"web": f"{host}.example.com:80"}} for name, host in routes.items()
        }
        deploy_and_settle(cluster, Deployment(project={"services": services}))
    assert [route.host for route in find_service(cluster, "green").spec.web] == ["live.example.com"]


@pytest.mark.parametrize(
    ("deploy", "network", "expected"),
    [(RUN_ONCE_DEPLOY, {}, True), (RUN_ONCE_DEPLOY, {"attachable": False}, False), ({}, {}, False)],
)
def test_new_project_network_is_attachable_by_default(deploy: Any, network: Any, expected: bool) -> None:
    cluster = two_node_cluster()
    services = {"web": {"image": "busybox", "deploy": deploy}}
    deploy_and_settle(cluster, Deployment(project={"services": services, "networks": {"default": network}}))
    redeployed = deploy_and_settle(
        cluster, Deployment(project={"services": {"web": {"image": "busybox", "deploy": RUN_ONCE_DEPLOY}}})
    )
    assert [step.action for step in redeployed.plan.steps if step.kind == "network"] == ["keep"]
    assert [n.spec.attachable for n in cluster.view.find(Network, "name", "shop_default")] == [expected]


def test_tasks_with_a_stale_image_are_replaced_once() -> None:
    cluster = two_node_cluster()
    deployment = Deployment(project={"services": {"web": {"image": "app", "deploy": RUN_ONCE_DEPLOY}}})
    deploy_and_settle(cluster, replace(deployment, images={"web": PinnedImage(digest="sha256:" + "1" * 64)}))
    before = live_task_ids(cluster)["shop_web"]
    stale = replace(deployment, stale_tasks=[*before])
    step = deploy_and_settle(cluster, stale).plan.steps[-1]
    assert (step.restart_causes, [field.new for field in step.display_fields]) == (
        ["image"],
        ["app:latest (changed on this node)"],
    )
    assert live_task_ids(cluster)["shop_web"].isdisjoint(before)
    assert cluster.view.find(Service, "name", "shop_web")[0].spec.task_template.container_spec.image == "app:latest"
    assert not plan(cluster, stale).plan.changed


def test_invalid_service_causes_no_error_about_its_network() -> None:
    cluster = two_node_cluster()
    web = {"image": "busybox", "deploy": RUN_ONCE_DEPLOY}
    deploy_and_settle(cluster, Deployment(project={"services": {"web": web}}))
    with pytest.raises(DeployRejected, match="soon") as rejected:
        deploy_and_settle(cluster, Deployment(project={"services": {"web": {**web, "stop_grace_period": "soon"}}}))
    assert "network" not in str(rejected.value)
