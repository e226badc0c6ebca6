"""Tests replaced tasks that finish their requests or their work next to their replacement."""

import pytest
from msgspec.structs import replace

from common.compose.names import COMPOSE_MODE_LABEL
from common.model import Deployment, Network, NetworkSpec, Node, Service, Task, TaskState
from common.model.finishing import Finishing
from manager.dispatcher.endpoints import build_service_endpoint
from manager.stacks.deploys.planner import plan_deploy
from manager.stacks.plans.translate import prepare_deployment
from manager.state.services.health import assess_health
from manager.state.tasks.slots import group_by_slot, should_task_run
from manager.state.tasks.specs import task_spec
from manager.state.vault import Vault
from manager.store.base import CommitEvent, PutObject
from tests.simulation.cluster import Simulation
from tests.simulation.worker import Behavior, Fault

SITE = {"x-shoal": {"web": "shop.example.com:80"}}
WORKER = {"command": "celery -A shop worker", "stop_grace_period": "10m"}
BUSY = 400  # seconds


class Shop(Simulation):
    """Runs the service `app`. Words in a task's image tell how it behaves."""

    def __init__(self, definition: dict, image: str = "busy", mode: str = "true") -> None:
        self.has_spare_memory = True
        super().__init__()
        self.definition = definition
        self._labels = {COMPOSE_MODE_LABEL: mode} if mode else {}
        self.commit(PutObject(Network(id="host", spec=NetworkSpec(name="host", driver="host"))))
        self.add_node("node")
        self.release(image)

    @property
    def app(self) -> Service:
        (service,) = self.view.find(Service, "name", "shop_app")
        return service

    def behavior(self, task: Task) -> Behavior:
        container = task_spec(self.view, task).container_spec
        behavior = Behavior(is_stateless=not container.mounts and "volume" not in container.image)
        if "crash" in container.image or self.fails(task):
            return behavior._replace(fault=Fault(TaskState.RUNNING, 1, error="exit 1"))
        if "busy" not in container.image:
            return behavior
        if self.app.spec.web:
            return behavior._replace(request_time=BUSY)
        return behavior._replace(work_time=BUSY, has_spare_memory=self.has_spare_memory)

    def check_commit(self, event: CommitEvent) -> None:
        """No task starts while two others of its slot are past their stop signal, or one that has not outlasted it."""
        super().check_commit(event)
        for before, after in (change.as_tasks() for change in event.changes if isinstance(change.object, Task)):
            if before and after and (before.desired_state, after.desired_state) == (TaskState.READY, TaskState.RUNNING):
                (slot,) = (tasks for tasks in group_by_slot(self.view.all(Task)).values() if after in tasks)
                others = [task for task in slot if task.status.state is TaskState.RUNNING]
                assert [task.status.finishing for task in others if not task.request_deadlines] in ([], ["work"])

    def release(self, image: str, seconds: int = 20, **keys: object) -> str:
        """Return the plan's reason for the order."""
        service = {"image": image, "restart": "always", **self.definition, **keys}
        service["deploy"] = {"labels": self._labels, **service.get("deploy", {})}
        deployment = Deployment(project={"services": {"app": service}, "volumes": {"data": {}}})
        planned = plan_deploy(self.view, prepare_deployment("shop", deployment), Vault(bytes(32)), ids=self.new_id)
        self.commit(*planned.changes)
        self.wait(seconds)
        return next(step.order_reason for step in planned.plan.steps if step.kind == "service")

    def wait(self, seconds: int) -> None:
        for _ in range(seconds):
            self.advance(1)

    def list_running(self) -> list[Task]:
        return [task for task in self.tasks(self.app.id) if task.status.state is TaskState.RUNNING]

    def images(self) -> list[str]:
        """Return the image of each running container, oldest first."""
        return [task_spec(self.view, task).container_spec.image.partition(":")[0] for task in self.list_running()]


def test_requests_get_five_minutes_and_the_update_does_not_wait() -> None:
    shop = Shop(SITE)
    shop.release("second")
    assert (shop.images(), shop.app.update_status.state) == (["busy", "second"], "completed")
    old, new = build_service_endpoint(shop.view, f"{shop.app.id}/ingress").backends
    assert (old.closes_streams_at < shop.now, new.closes_streams_at) == (True, None)

    shop.wait(270)
    assert shop.images() == ["busy", "second"]
    shop.wait(20)
    assert shop.images() == ["second"]


def test_longer_grace_period_extends_the_time_for_requests() -> None:
    shop = Shop(SITE | {"stop_grace_period": "10m"})
    shop.release("second", 350)
    assert shop.images() == ["busy", "second"]


@pytest.mark.parametrize(
    ("keys", "mode"),
    [
        (SITE, ""),
        (SITE | {"deploy": {"update_config": {"order": "stop-first"}}}, "true"),
        ({"x-shoal": {"web": [{"address": "shop.example.com", "port": 443, "tls": "passthrough"}]}}, "true"),
    ],
)
def test_other_replacements_keep_the_grace_period_for_requests(keys: dict, mode: str) -> None:
    shop = Shop(keys, mode=mode)
    shop.release("second")
    assert shop.images() == ["second"]


def test_requests_get_no_more_time_while_an_older_proxy_cannot_close_streams() -> None:
    shop = Shop(SITE)
    shop.add_node("older")
    node = shop.view.get(Node, "older")
    engine = replace(node.description.engine, engine_version="28.0.0+shoal.0.8.0")
    shop.commit(PutObject(replace(node, description=replace(node.description, engine=engine))))
    shop.release("second")
    assert shop.images() == ["second"]


@pytest.mark.parametrize("definition", [SITE, WORKER])
def test_slot_keeps_only_its_newest_finishing_task(definition: dict) -> None:
    shop = Shop(definition)
    shop.release("busy-too")
    shop.change_leader()
    shop.release("last", 30)
    assert shop.images() == ["busy-too", "last"]


@pytest.mark.parametrize("definition", [SITE, WORKER])
def test_task_that_stops_promptly_displaces_nothing(definition: dict) -> None:
    shop = Shop(definition)
    shop.release("second")
    shop.release("third")
    assert shop.images() == ["busy", "third"]


@pytest.mark.parametrize("definition", [SITE, WORKER])
def test_rollback_and_restart_do_not_wait_for_a_finishing_task(definition: dict) -> None:
    shop = Shop(definition)
    shop.release("second")
    shop.release("crash")
    assert (shop.images(), shop.app.update_status.state) == (["busy", "second"], "rollback_completed")

    (crashing,) = filter(should_task_run, shop.list_running())
    shop.fails = lambda task: task.id == crashing.id
    shop.wait(5)
    assert shop.images() == ["busy", "second"]
    assert crashing.id not in {task.id for task in shop.list_running()}


@pytest.mark.parametrize("definition", [SITE, WORKER])
def test_unschedulable_release_fails_without_waiting_for_a_finishing_task(definition: dict) -> None:
    shop = Shop(definition)
    shop.release("second")
    shop.release("third", deploy={"placement": {"constraints": ["node.labels.zone==none"]}})
    assert (shop.images(), shop.app.update_status.state) == (["busy", "second"], "rollback_completed")


@pytest.mark.parametrize("definition", [SITE, WORKER])
def test_drain_starts_the_successor_while_the_old_task_finishes(definition: dict) -> None:
    shop = Shop(definition)
    shop.add_node("other")
    shop.set_node("node", availability="drain")
    shop.wait(90)
    assert [task.node_id for task in shop.list_running()] == ["node", "other"]


def test_requests_end_if_a_replacement_needs_their_reservation() -> None:
    deploy = {"update_config": {"order": "start-first"}, "resources": {"reservations": {"cpus": "2"}}}
    shop = Shop(SITE | {"deploy": deploy})
    shop.release("second")
    assert shop.images() == ["busy", "second"]
    shop.release("third")
    assert shop.images() == ["third"]


def test_requests_end_if_the_next_release_stops_first() -> None:
    shop = Shop(SITE)
    shop.release("second")
    shop.release("third", volumes=["data:/data"])
    assert shop.images() == ["third"]


def test_requests_end_with_their_service() -> None:
    shop = Shop(SITE)
    shop.release("second")
    shop.commit(PutObject(replace(shop.app, stopped=True)))
    shop.wait(2)
    assert shop.images() == []


@pytest.mark.parametrize("keys", [{}, {"command": "./consume"}, {"deploy": {"update_config": {"delay": "1s"}}}])
def test_replacement_starts_ten_seconds_after_the_stop_signal(keys: dict) -> None:
    shop = Shop(WORKER | keys)
    assert shop.release("second", 9).endswith("a new task starts 10 seconds after the stop signal")
    assert shop.images() == ["busy"]
    shop.wait(3)
    assert shop.images() == ["busy", "second"]
    shop.wait(10)
    assert shop.app.update_status.state == "completed"


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"command": "celery -A shop beat"}, "it is a scheduler"),
        ({"command": "celery -A shop worker -B -l info"}, "it is a scheduler"),
        ({"command": "sh -c 'celery -A shop worker --beat; echo done'"}, "it is a scheduler"),
        ({"command": "/usr/sbin/crond -f"}, "it is a scheduler"),
        ({"volumes": ["data:/data"]}, "it has a writable mount"),
        ({"network_mode": "host"}, "it uses the host's network"),
        ({"deploy": {"resources": {"reservations": {"cpus": "1"}}}}, "it has reservations or max_replicas_per_node"),
    ],
)
@pytest.mark.parametrize("is_new", [False, True])
def test_replacement_waits_if_either_version_must_run_alone(keys: dict, reason: str, is_new: bool) -> None:
    shop = Shop(WORKER if is_new else WORKER | keys)
    shop.definition = WORKER | keys if is_new else WORKER
    assert reason in shop.release("second", 30)
    assert shop.images() == ["busy"]
    assert assess_health(shop.view, shop.app).reason == f"waiting for the old task to exit, because {reason}"


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"deploy": {"update_config": {"order": "stop-first"}}}, "it sets order: stop-first"),
        ({"ports": ["127.0.0.1:9000:9000"]}, "it has a node-local port"),
    ],
)
def test_replacement_waits_if_the_service_demands_it(keys: dict, reason: str) -> None:
    shop = Shop(WORKER | keys)
    assert reason in shop.release("second", 30)
    assert shop.images() == ["busy"]


@pytest.mark.parametrize(
    ("old", "new"), [("busy-volume", "second"), ("busy", "second-volume"), ("busy.example.com/redis", "second")]
)
def test_replacement_waits_if_an_image_holds_data(old: str, new: str) -> None:
    shop = Shop(WORKER, old)
    shop.release(new, 30)
    assert shop.images() == [old]


def test_replacement_waits_for_free_memory() -> None:
    shop = Shop(WORKER)
    shop.has_spare_memory = False
    shop.release("second", 30)
    assert [task.status.finishing for task in shop.list_running()] == [Finishing.WORK_WITHOUT_ROOM]
    assert assess_health(shop.view, shop.app).reason.endswith("the node has too little free memory for both")

    shop.has_spare_memory = True
    shop.wait(2)
    assert shop.images() == ["busy", "second"]
