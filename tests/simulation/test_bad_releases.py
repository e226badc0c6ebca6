"""Tests that a bad release of a `shoal up` project, deployed with default settings, leaves the last good version serving."""

import asyncio
import os
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.errors import NotFound
from common.model import Deployment, PinnedImage, Service, Stack, Task, TaskState, TaskStatus
from common.model.shared import Platform
from common.model.stack import MAX_REVISIONS
from common.model.task import PORT_TIMEOUT_ERROR, UNHEALTHY_ERROR, ClosedPorts
from common.protocol.wire import LoadReport, ResponseCounts, ServiceResponses
from manager.controllers.requests.updates import UpdateResponseController
from manager.controllers.runner import ONLY_KEY
from manager.dispatcher.endpoints import build_service_endpoint
from manager.dispatcher.remote.managers import LoadRequests
from manager.loops.updates.response_gate import MAX_TRIAL_PERIOD
from manager.stacks.revisions import default_rollback_revision
from manager.state.services.task_condition import MAX_CONSECUTIVE_EXITS
from manager.state.tasks.slots import should_task_run
from manager.state.tasks.specs import task_route_ports, task_spec
from manager.store.base import Change, PutObject, StoreView
from tests.simulation.cluster import Simulation
from tests.simulation.test_stacks import plan
from tests.simulation.worker import Behavior, Fault

pytestmark = pytest.mark.long

Definition = dict[str, Any]
TICK = 0.25  # seconds


@dataclass(frozen=True)
class Release:
    """A bad release: its changes to the compose file, and how its tasks fail.

    A task that has been in state `fails_in` for `after` seconds moves to `result`, with `error`. RUNNING stands for unhealthy.
    """

    error: str
    fails_in: TaskState | None = None
    after: float = 0
    result: TaskState = TaskState.FAILED
    deploy: Definition = field(default_factory=dict)
    architecture: str = ""

    @property
    def fails_before_start(self) -> bool:
        return self.fails_in in (None, TaskState.PREPARING)


RELEASES = {
    "missing-image": Release("no such image", TaskState.PREPARING, result=TaskState.REJECTED),
    "pull-limit": Release("429 Too Many Requests", TaskState.PREPARING, 20, TaskState.REJECTED),
    "missing-command": Release("executable file not found", TaskState.PREPARING, 1, TaskState.REJECTED),
    "constraint": Release("node.labels.disk==ssd", deploy={"placement": {"constraints": ["node.labels.disk==ssd"]}}),
    "reservation": Release("insufficient memory", deploy={"resources": {"reservations": {"memory": "64g"}}}),
    "platform": Release("unsupported platform", architecture="arm64"),
    "start-error": Release("starting container failed", TaskState.STARTING),
    "import-error": Release("non-zero exit (1)", TaskState.RUNNING),
    "crash-after-listening": Release("non-zero exit (3)", TaskState.RUNNING, 2),
    "out-of-memory": Release("out of memory", TaskState.RUNNING, 3.5),
    "daemonizes": Release("exited with code 0", TaskState.RUNNING, 0.5, TaskState.COMPLETE),
    "never-healthy": Release(UNHEALTHY_ERROR, TaskState.STARTING, 15, TaskState.RUNNING),
    "turns-unhealthy": Release(UNHEALTHY_ERROR, TaskState.RUNNING, 3, TaskState.RUNNING),
    "crash-before-healthy": Release("non-zero exit (2)", TaskState.STARTING, 10),
}
SLOW_RELEASE = Release(UNHEALTHY_ERROR, TaskState.STARTING, 15, TaskState.RUNNING)
ROUTE = {"x-shoal": {"web": "shop.example.com:80"}}
PORT = {"ports": ["8080:80"]}
VOLUME = {"volumes": ["data:/data"]}
SHAPES: dict[str, Definition] = {
    "route": ROUTE | {"restart": "always"},
    "port": PORT,
    "route-volume": ROUTE | VOLUME | {"restart": "always"},
    "port-volume": PORT | VOLUME,
    "host-port": {"ports": [{"target": 80, "published": 8080, "mode": "host"}]},
}


class Site(Simulation):
    """A cluster whose tasks behave as the release that their image names. It records the images that serve after each commit."""

    def __init__(self, nodes: int = 2) -> None:
        self.history: list[list[str]] = []
        super().__init__()
        for number in range(nodes):
            self.add_node(f"node{number}")

    def commit(self, *changes: Change) -> None:
        super().commit(*changes)
        self.history.append(self.serving())

    def deploy(self, image: str, shape: Definition, seconds: float = 30, **deploy: Any) -> None:
        self.deploy_services({"web": define_service(image, shape, **deploy)}, seconds)

    def deploy_services(self, services: dict[str, Definition], seconds: float = 30, **sections: Any) -> None:
        architectures = {key: release_of(service["image"]).architecture for key, service in services.items()}
        images = {
            key: PinnedImage(digest=f"sha256:{'0' * 64}", platforms=[Platform(architecture=architecture, os="linux")])
            for key, architecture in architectures.items()
            if architecture
        }
        contents = {f"secrets.{name}": b"value" for name in sections.get("secrets", ())}
        project = {"services": services, "volumes": {"data": {}}, **sections}
        self.history.clear()
        if changes := plan(self, Deployment(project=project, images=images, contents=contents)).changes:
            self.commit(*changes)
        self.run(seconds)

    def finish_update(self, key: str = "web") -> None:
        """Run until the update or its rollback has ended, which takes the whole deadline if a task stays unhealthy."""
        for _ in range(80):
            if self.update_state(key) not in ("updating", "rollback_started"):
                return
            self.advance(5)

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds / TICK)):
            self.advance(TICK)

    def behavior(self, task: Task) -> Behavior:
        release = release_of(self.image(task))
        if release.fails_in is None:
            return super().behavior(task)
        error = "" if release.result is TaskState.COMPLETE else release.error
        return Behavior(fault=Fault(release.fails_in, release.after, release.result, error))

    def image(self, task: Task) -> str:
        return task_spec(self.view, task).container_spec.image.partition("@")[0].removesuffix(":latest")

    def named(self, key: str = "web") -> Service:
        (service,) = self.view.find(Service, "name", f"shop_{key}")
        return service

    def serving_tasks(self, key: str = "web") -> list[Task]:
        services = self.view.find(Service, "name", f"shop_{key}")
        return [task for service in services for task in self.running(service.id) if task.status.healthy]

    def serving(self, key: str = "web") -> list[str]:
        return [self.image(task) for task in self.serving_tasks(key)]

    def update_state(self, key: str = "web") -> str:
        status = self.named(key).update_status
        return status.state if status else ""

    @property
    def stack(self) -> Stack:
        (stack,) = self.view.all(Stack)
        return stack

    def outcomes(self) -> list[str]:
        return [revision.status for revision in self.stack.revisions]


def release_of(image: str) -> Release:
    return SLOW_RELEASE if image == "slow" else RELEASES.get(image, Release(""))


def define_service(image: str, shape: Definition, **deploy: Any) -> Definition:
    """Return the service as `shoal up` sends it."""
    policy = {} if "restart" in shape else {"restart_policy": {"condition": "none"}}
    deploy = {"labels": {COMPOSE_MODE_LABEL: "true"}, **policy, **deploy, **release_of(image).deploy}
    return {"image": image, **shape, "deploy": deploy}


def start_site(shape: Definition, nodes: int = 2, **deploy: Any) -> Site:
    site = Site(nodes)
    site.deploy("good", shape, 6, **deploy)
    assert site.serving()
    return site


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("name", RELEASES)
def test_last_good_version_serves_after_a_bad_release(name: str, shape: str, replicas: int) -> None:
    site = start_site(SHAPES[shape], replicas=replicas)
    original = site.serving_tasks()
    site.deploy(name, SHAPES[shape], replicas=replicas)
    site.finish_update()

    assert site.serving() == ["good"] * replicas
    assert site.update_state() == "rollback_completed"
    assert RELEASES[name].error in site.named().update_status.message
    assert site.outcomes() == ["succeeded", "failed"]
    attempts = MAX_CONSECUTIVE_EXITS if "restart" in SHAPES[shape] else 1
    assert len([task for task in site.tasks(site.named().id) if site.image(task) == name]) <= attempts

    never_stops = RELEASES[name].fails_before_start or shape in ("route", "port")
    assert min(images.count("good") for images in site.history) == (replicas if never_stops else replicas - 1)
    assert (site.serving_tasks() == original) is never_stops


@pytest.mark.parametrize("name", RELEASES)
def test_bad_release_of_a_global_service_reaches_one_node(name: str) -> None:
    site = start_site(SHAPES["host-port"], nodes=3, mode="global")
    site.deploy(name, SHAPES["host-port"], mode="global")
    site.finish_update()
    assert (site.serving(), site.update_state()) == (["good"] * 3, "rollback_completed")
    assert min(images.count("good") for images in site.history) == (3 if RELEASES[name].fails_before_start else 2)


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("shape", SHAPES)
def test_good_release_takes_one_monitor_period(shape: str, replicas: int) -> None:
    site = start_site(SHAPES[shape], nodes=3, replicas=replicas)
    site.deploy("better", SHAPES[shape], 4.5, replicas=replicas)
    assert (site.serving(), site.update_state()) == (["better"] * replicas, "updating")
    site.run(0.75)
    assert (site.update_state(), site.named().fallback) == ("completed", None)
    assert min(map(len, site.history)) == (replicas if shape in ("route", "port") else replicas - 1)


STATIC_ADDRESS = {"networks": {"fixed": {"ipv4_address": "10.9.0.5"}}}
FIXED_NETWORK = {"fixed": {"ipam": {"config": [{"subnet": "10.9.0.0/24"}]}}}


@pytest.mark.parametrize(
    ("shape", "deploy"),
    [
        (SHAPES["host-port"], {}),
        (PORT, {"resources": {"reservations": {"cpus": "3"}}}),
        (PORT, {"placement": {"max_replicas_per_node": 1}}),
        (STATIC_ADDRESS, {}),
    ],
)
def test_replacement_that_needs_the_old_tasks_resources_is_prepared_first(
    shape: Definition, deploy: Definition
) -> None:
    site = Site(nodes=1)
    for image in ("good", "pull-limit"):
        site.deploy_services({"web": define_service(image, shape, **deploy)}, networks=FIXED_NETWORK)
    assert all(images == ["good"] for images in site.history)
    assert "429" in site.named().update_status.message

    (old,) = site.serving_tasks()
    site.deploy_services({"web": define_service("better", shape, **deploy)}, networks=FIXED_NETWORK)
    assert (site.serving(), site.update_state()) == (["better"], "completed")
    assert max(map(len, site.history)) == 1
    if shape is STATIC_ADDRESS:
        assert site.serving_tasks()[0].networks_attachments == old.networks_attachments


def test_services_can_exchange_their_host_ports() -> None:
    site = Site(nodes=1)
    for ports in ((8080, 8081), (8081, 8080)):
        shapes = ({"ports": [{"target": 80, "published": port, "mode": "host"}]} for port in ports)
        site.deploy_services({key: define_service("good", shape) for key, shape in zip("ab", shapes, strict=True)})
    assert [site.serving_tasks(key)[0].endpoint_ports[0].published_port for key in "ab"] == [8081, 8080]


def test_old_task_survives_a_bad_release_that_also_changes_host_ports_and_drops_a_secret() -> None:
    site = Site(nodes=1)
    site.deploy_services(
        {"web": define_service("good", SHAPES["host-port"] | {"secrets": ["key"]})}, secrets={"key": {}}
    )
    original = site.serving_tasks()
    site.deploy("missing-image", {"ports": [{"target": 80, "published": 9090, "mode": "host"}]})
    assert (site.serving_tasks(), site.update_state()) == (original, "rollback_completed")


@pytest.mark.parametrize("shape", ["route", "port-volume"])
@pytest.mark.parametrize("pause", [1, 2.25, 30])
def test_last_good_version_serves_after_two_bad_releases(shape: str, pause: float) -> None:
    site = start_site(SHAPES[shape])
    site.deploy("crash-after-listening", SHAPES[shape], pause)
    site.change_leader()
    site.deploy("never-healthy", SHAPES[shape])
    site.finish_update()
    assert (site.serving(), site.update_state()) == (["good"], "rollback_completed")
    assert shape != "route" or all("good" in images for images in site.history)
    assert default_rollback_revision(site.stack) == 1


@pytest.mark.parametrize("shape", ["route", "port-volume"])
def test_broken_file_fails_every_time_and_the_good_file_succeeds(shape: str) -> None:
    site = start_site(SHAPES[shape])
    messages = set()
    for _ in range(2):
        site.deploy("import-error", SHAPES[shape])
        assert site.outcomes() == ["succeeded", "failed"]
        messages.add(site.named().update_status.message)
    assert len(messages) == 2  # each names its own task

    restored = site.serving_tasks()
    site.deploy("good", SHAPES[shape])
    assert (site.outcomes(), site.serving_tasks()) == (["succeeded", "failed", "succeeded"], restored)
    with pytest.raises(NotFound, match="no earlier revision that succeeded and differs"):
        default_rollback_revision(site.stack)


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(
    ("release", "state"),
    [
        ("good-2", "completed"),
        *((name, "rollback_completed") for name in ("missing-image", "import-error", "constraint")),
    ],
)
def test_service_that_was_stopped_for_the_update_falls_back(shape: str, release: str, state: str) -> None:
    site = start_site(SHAPES[shape])
    site.commit(PutObject(replace(site.named(), stopped=True)))
    site.run(10)
    assert site.serving() == []
    site.deploy(release, SHAPES[shape], 60)
    assert (site.serving(), site.update_state()) == (["good" if release in RELEASES else release], state)


def test_failed_deploys_never_push_the_last_good_revision_out_of_the_history() -> None:
    site = start_site(PORT)
    for number in range(MAX_REVISIONS + 1):
        site.deploy("import-error", PORT | {"environment": {"TRY": str(number)}}, 1)
    assert (len(site.stack.revisions), default_rollback_revision(site.stack)) == (MAX_REVISIONS, 1)


def test_version_that_never_worked_is_not_restored() -> None:
    site = Site()
    site.deploy("import-error", SHAPES["route"])
    site.deploy("crash-after-listening", SHAPES["route"])
    assert site.update_state() == "paused"
    site.deploy("good", SHAPES["route"])
    assert (site.serving(), site.update_state()) == (["good"], "completed")


def test_deploy_retries_a_task_whose_exit_paused_the_update() -> None:
    site = Site()
    site.deploy("never-healthy", {}, 2)
    site.deploy("import-error", {})
    assert site.update_state() == "paused"
    attempts = {task.id for task in site.tasks(site.named().id)}
    site.deploy("import-error", {})
    assert {task.id for task in site.tasks(site.named().id)} - attempts


def test_service_whose_health_check_always_failed_can_still_be_updated() -> None:
    site = Site()
    site.deploy("never-healthy", PORT, replicas=2)
    site.deploy("never-healthy", PORT | {"environment": {"VERSION": "2"}}, 60, replicas=2)
    assert site.update_state() == "completed"


def test_old_task_that_crashes_during_the_trial_is_replaced_by_the_old_version() -> None:
    site = start_site(SHAPES["route"], replicas=2)
    site.deploy("never-healthy", SHAPES["route"], 1, replicas=2)
    site.report(site.serving_tasks()[1], TaskState.FAILED)
    site.run(1)
    assert site.serving() == ["good", "good"]


def test_explicit_update_config_wins() -> None:
    config = {"order": "stop-first", "failure_action": "pause"}
    site = start_site(PORT, update_config=config)
    site.deploy("import-error", PORT, update_config=config)
    assert (site.serving(), site.update_state()) == ([], "paused")


def test_stack_without_compose_semantics_pauses_but_keeps_a_task_whose_replacement_is_rejected() -> None:
    site = start_site(PORT, labels={})
    site.deploy("missing-image", PORT, labels={})
    assert (site.serving(), site.update_state()) == (["good"], "paused")
    site.deploy("import-error", PORT, labels={})
    assert (site.serving(), site.update_state()) == ([], "paused")


def test_dependents_of_a_failed_service_keep_their_version_and_other_services_do_not() -> None:
    site = Site()
    for api, others in (("good", "good"), ("crash-after-listening", "better")):
        services = {
            "api": define_service(api, {}),
            "web": define_service(others, PORT | {"depends_on": ["api"]}),
            "cache": define_service(others, {}),
        }
        site.deploy_services(services)
    assert [site.serving(key) for key in ("api", "web", "cache")] == [["good"], ["good"], ["better"]]
    assert all(images == ["good"] for images in site.history)
    assert "dependency api was rolled back" in site.named().update_status.message


def test_migration_is_never_rolled_back_or_rerun() -> None:
    site = Site()
    web = PORT | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}

    def deploy(migration: str, number: int, image: str) -> list[str]:
        migrate = define_service(migration, {"environment": {"NUMBER": str(number)}})
        site.deploy_services({"migrate": migrate, "web": define_service(image, web)})
        return [task.status.state.value for task in site.tasks(site.named("migrate").id)]

    deploy("daemonizes", 1, "good")
    original = site.serving_tasks()
    assert deploy("import-error", 2, "better") == ["complete", "failed"]
    assert deploy("daemonizes", 3, "import-error") == ["complete", "failed", "complete"]
    assert (site.serving_tasks(), site.update_state()) == (original, "rollback_completed")


@pytest.mark.parametrize(("closed", "awaited"), [(None, (80,)), (ClosedPorts(ports=[80]), ())])
def test_new_task_must_open_the_published_ports_that_the_old_one_has_open(
    closed: ClosedPorts | None, awaited: tuple[int, ...]
) -> None:
    site = start_site(PORT)
    (old,) = site.serving_tasks()
    site.commit(PutObject(replace(old, status=replace(old.status, closed_ports=closed))))
    site.deploy("better", PORT, 1)
    assert [task_route_ports(site.named(), task) for task in site.serving_tasks()] == [(), awaited]


SATISFIED_CONSTRAINT = {"placement": {"constraints": ["node.platform.os==linux"]}}


@pytest.mark.parametrize(
    ("earlier_deploy", "deploy", "restart"),
    [
        ({}, {}, "always"),
        ({}, {}, "on-failure"),
        ({}, SATISFIED_CONSTRAINT, "always"),
        (SATISFIED_CONSTRAINT, SATISFIED_CONSTRAINT, "always"),
        (SATISFIED_CONSTRAINT, {}, "always"),
    ],
    ids=["only the port", "restart policy", "new constraint", "earlier constraint", "removed constraint"],
)
def test_wrong_route_port_is_tried_on_a_new_task_and_rolled_back(
    earlier_deploy: Definition, deploy: Definition, restart: str
) -> None:
    site = start_site(SHAPES["route"])
    (old,) = site.serving_tasks()
    site.deploy("good", SHAPES["route"], 10, **earlier_deploy)
    site.deploy("good", {"x-shoal": {"web": "shop.example.com:81"}, "restart": restart}, 0, **deploy)
    site.settle()
    new = site.tasks(site.named().id)[-1]
    assert task_route_ports(site.named(), new) == (81,)
    backends = build_service_endpoint(site.view, f"{old.service_id}/ingress").backends
    assert [backend.target_ports.routes for backend in backends if backend.ready] == [{"shop.example.com": 80}]

    status = TaskStatus(
        state=TaskState.RUNNING, timestamp=site.now, healthy=False, err=f"{UNHEALTHY_ERROR}: {PORT_TIMEOUT_ERROR} 81"
    )
    site.commit(PutObject(replace(new, status=status)))
    site.run(1)
    assert (site.serving_tasks(), site.named().spec.web[0].port) == ([old], 80)

    site.run(30)
    site.deploy("good", SHAPES["route"], 10, placement={"constraints": ["node.labels.disk!=slow"]})
    assert [task.id for task in site.tasks(site.named().id) if should_task_run(task)] == [old.id]


def test_reverted_constraint_during_the_trial_of_a_port_leaves_one_task() -> None:
    site = start_site(SHAPES["route"])
    site.deploy("good", SHAPES["route"], 10, **SATISFIED_CONSTRAINT)
    site.deploy("good", SHAPES["route"] | {"x-shoal": {"web": "shop.example.com:81"}}, 2, **SATISFIED_CONSTRAINT)
    site.deploy("good", SHAPES["route"], 60)
    assert len(site.serving_tasks()) == 1
    assert site.outcomes()[-1] == "succeeded"


def test_reverted_constraint_does_not_end_the_trial_of_a_port() -> None:
    wrong_port = SHAPES["route"] | {"x-shoal": {"web": "shop.example.com:81"}}
    site = start_site(SHAPES["route"])
    (old,) = site.serving_tasks()
    site.deploy("good", SHAPES["route"], 10, **SATISFIED_CONSTRAINT)
    site.deploy("good", wrong_port, 0, **SATISFIED_CONSTRAINT)
    site.settle()
    site.deploy("good", wrong_port, 0)
    site.settle()

    assert site.update_state() == "updating"
    assert task_route_ports(site.named(), old) == (80,)


def test_removal_of_an_unsatisfiable_constraint_keeps_the_task_of_a_new_port() -> None:
    site = start_site(SHAPES["route-volume"])
    new_port = SHAPES["route-volume"] | {"x-shoal": {"web": "shop.example.com:81"}}
    site.deploy("good", new_port, 20, **SATISFIED_CONSTRAINT)
    (task,) = site.serving_tasks()

    site.deploy("good", new_port, 5, placement={"constraints": ["node.labels.disk==ssd"]})
    site.deploy("good", new_port, 30)
    assert [each.id for each in site.serving_tasks()] == [task.id]


@pytest.mark.parametrize("seed", range(int(os.environ.get("SHOAL_RELEASE_SEEDS", "10"))))
def test_good_version_survives_overlapping_bad_releases_and_cluster_events(seed: int) -> None:
    random = Random(seed)
    shape = random.choice([*SHAPES.values()]) | {"restart": "always"}
    replicas = random.choice([1, 2])
    site = start_site(shape, nodes=3, replicas=replicas)
    for _ in range(6):
        site.deploy(random.choice([*RELEASES]), shape, random.choice([0, 0.5, 2.25, 4, 12]), replicas=replicas)
        event = random.choice(["none", "leader", "crash", "drain"])
        if event == "leader":
            site.change_leader()
        elif event == "crash" and (tasks := site.serving_tasks()):
            site.report(random.choice(tasks), TaskState.FAILED)
        elif event == "drain" and "volumes" not in shape:
            node = f"node{random.randrange(3)}"
            site.set_node(node, availability="drain")
            site.run(1)
            site.set_node(node, availability="active")
    site.run(60)
    site.finish_update()
    assert site.serving() == ["good"] * replicas

    site.deploy("better", shape, replicas=replicas)
    assert (site.serving(), site.update_state()) == (["better"] * replicas, "completed")


def ready_tasks(site: Site) -> dict[str, bool]:
    """Return whether each ready task is preferred, by ID."""
    endpoint = build_service_endpoint(site.view, f"{site.named().id}/ingress")
    assert endpoint is not None
    return {backend.task_id: backend.preferred for backend in endpoint.backends if backend.ready}


@pytest.mark.parametrize("replicas", [1, 2])
def test_only_a_single_replica_prefers_its_new_task_during_the_trial(replicas: int) -> None:
    site = Site()
    site.deploy("good", SHAPES["route"], replicas=replicas)
    old = dict.fromkeys(ready_tasks(site), False)

    site.deploy("crash-after-listening", SHAPES["route"], 1, replicas=replicas)
    (new,) = ready_tasks(site).keys() - old.keys()
    assert ready_tasks(site) == old | {new: replicas == 1}

    site.run(30)
    assert ready_tasks(site) == old


class SimulatedStore:
    def __init__(self, visited: Site) -> None:
        self._site = visited
        self.writes = 0

    def view(self) -> StoreView:
        return self._site.view

    async def commit(self, changes: Sequence[Change], *, leading: bool) -> None:
        self.writes += 1
        self._site.commit(*changes)


class VisitedSite(Site):
    """Sends `rate` requests per second through the nodes in turn. Tasks with the image `errors` fail them, and all in an outage."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.rate = 3.0
        self.has_outage = False
        self.nodes_report = True
        self.polls = 0
        self.controller_store = SimulatedStore(self)
        self._requests = 0
        self._due_requests = 0.0
        self._responses: dict[str, dict[str, ResponseCounts]] = {"node0": {}, "node1": {}}
        self._latest = ResponseCounts()
        self.restart_controller()

    def restart_controller(self) -> None:
        self._controller = UpdateResponseController(self.controller_store, self._query_loads)

    def run(self, seconds: float) -> None:
        for _ in range(int(seconds / (2 * TICK))):
            self._controller.start(self.view)
            self.loop.run_until_complete(self._controller.sync(ONLY_KEY))
            self.settle()
            self._responses = {node: {} for node in self._responses}
            super().run(2 * TICK)
            self._due_requests += self.rate * 2 * TICK
            while self._due_requests >= 1:
                self._due_requests -= 1
                self._send_request()

    def _send_request(self) -> None:
        service = self.named()
        endpoint = build_service_endpoint(self.view, f"{service.id}/ingress")
        ready = [backend for backend in endpoint.backends if backend.ready]
        backends = [backend for backend in ready if backend.preferred] or ready
        if not backends:
            return

        self._requests += 1
        task = self.view.get(Task, backends[self._requests % len(backends)].task_id)
        has_failed = self.has_outage or self.image(task) == "errors"
        self._latest = ResponseCounts(failed=1) if has_failed else ResponseCounts(succeeded=1)
        counts = self._responses[f"node{self._requests % 2}"]
        counts[task.id] = counts.get(task.id, ResponseCounts()) + self._latest

    async def _query_loads(self, requests: LoadRequests) -> dict[str, LoadReport]:
        self.polls += 1
        reports = {}
        for node, tasks in self._responses.items():
            failed = Counter({"shop.example.com": sum(counts.failed for counts in tasks.values())})
            responses = ServiceResponses(tasks=tasks, failed_routes=failed, earlier=self._latest)
            reports[node] = LoadReport(id="", at=0, responses={self.named().id: responses} if self.nodes_report else {})
        return reports

    def release(self, image: str, shape: str = "route", **deploy: Any) -> float:
        """Deploy, and return the seconds until the update has ended."""
        started_at = self.now
        self.deploy(image, SHAPES[shape], 0.5, **deploy)
        while self.update_state() in ("updating", "rollback_started"):
            assert (self.now - started_at).total_seconds() < 120
            self.run(0.5)
        return (self.now - started_at).total_seconds()


@pytest.fixture
def visited() -> Iterator[VisitedSite]:
    visited = VisitedSite()
    with closing(visited.loop):
        yield visited


@pytest.mark.parametrize("rate", [1, 3, 50])
@pytest.mark.parametrize("replicas", [1, 2])
def test_erroring_release_is_rolled_back_before_an_old_task_stops(
    visited: VisitedSite, rate: int, replicas: int
) -> None:
    visited.rate = rate * replicas
    visited.deploy("good", SHAPES["route"], 10, replicas=replicas)
    old_ids = {task.id for task in visited.serving_tasks()}

    visited.release("errors", replicas=replicas)
    visited.run(1)
    assert visited.update_state() == "rollback_completed"
    assert {task.id for task in visited.serving_tasks()} == old_ids
    assert "requests with 5xx (shop.example.com), and the previous one 0 of" in visited.named().update_status.message
    assert visited.named().update_suspicion is None


def test_healthy_release_is_not_slower_and_stores_nothing(visited: VisitedSite) -> None:
    visited.deploy("good", SHAPES["route"], 10)
    assert visited.polls == 0
    with_requests = visited.release("better")
    visited.rate = 0
    assert visited.release("errors") == with_requests
    assert (visited.update_state(), visited.controller_store.writes) == ("completed", 0)

    visited.polls = 0
    visited.run(5)
    assert visited.polls == 0


def test_too_few_requests_delay_a_release_for_a_bounded_time(visited: VisitedSite) -> None:
    visited.deploy("good", SHAPES["route"], 10)
    visited.rate = 0.3
    assert 0 < visited.release("errors") - MAX_TRIAL_PERIOD.total_seconds() < 5
    assert visited.update_state() == "completed"


@pytest.mark.parametrize("replicas", [1, 2])
def test_outage_that_hits_both_versions_rolls_nothing_back(visited: VisitedSite, replicas: int) -> None:
    visited.rate = 20
    visited.deploy("good", SHAPES["route"], 10, replicas=replicas)
    visited.has_outage = True
    visited.run(1)
    visited.release("better", replicas=replicas)
    assert (visited.update_state(), visited.controller_store.writes) == ("completed", 0)


def test_nodes_that_count_nothing_delay_nothing(visited: VisitedSite) -> None:
    visited.deploy("good", SHAPES["route"], 10)
    visited.nodes_report = False
    assert visited.release("errors") < 10
    assert visited.update_state() == "completed"


def test_new_leader_ends_the_hold_of_its_predecessor(visited: VisitedSite) -> None:
    visited.rate = 1
    visited.deploy("good", SHAPES["route"], 10)
    visited.deploy("errors", SHAPES["route"], 7)
    assert sorted(visited.serving()) == ["errors", "good"]

    visited.change_leader()
    visited.restart_controller()
    visited.run(3)
    assert (visited.update_state(), visited.named().update_suspicion) == ("completed", None)


def test_only_task_of_a_stop_first_service_is_not_rolled_back(visited: VisitedSite) -> None:
    visited.rate = 20
    visited.deploy("good", SHAPES["route-volume"], 10)
    visited.release("errors", "route-volume")
    assert (visited.update_state(), visited.serving()) == ("completed", ["errors"])


@pytest.mark.parametrize(
    ("config", "state"),
    [
        ({"failure_action": "pause"}, "paused"),
        ({"failure_action": "continue"}, "completed"),
        ({"failure_action": "rollback", "max_failure_ratio": 1}, "completed"),
        ({"failure_action": "rollback", "canary": 1}, "rollback_completed"),
    ],
)
def test_update_config_decides_what_follows(visited: VisitedSite, config: dict[str, Any], state: str) -> None:
    deploy = {"replicas": 2, "update_config": {"order": "start-first", **config}}
    visited.rate = 20
    visited.deploy("good", SHAPES["route"], 10, **deploy)
    visited.release("errors", **deploy)
    assert visited.update_state() == state
