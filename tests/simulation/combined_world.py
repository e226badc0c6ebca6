"""Simulates an application whose users and nodes combine the deployment features at random.

Every spec passes admission, and every new version has its own image, so the checks identify a version by its image instead of trusting
the manager's own bookkeeping.
"""

from contextlib import suppress
from datetime import datetime, timedelta
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import (
    SECOND,
    Autoscale,
    Network,
    NetworkSpec,
    Service,
    ServiceMode,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    UpdateConfig,
    WebRoute,
)
from common.model.service import (
    Canary,
    Dependency,
    Global,
    GlobalJob,
    NetworkAttachmentConfig,
    Placement,
    Replicated,
    ReplicatedJob,
    Schedule,
    TaskRestartPolicy,
)
from common.protocol.wire import LoadReport
from manager.controllers.autoscale.tracker import AutoscaleLoadTracker
from manager.loops.updates.rollback import roll_back_service
from manager.stacks.services.rerun import start_service
from manager.state.tasks.canary import awaits_approval, promote_canary
from manager.state.tasks.runs import run_blocked_reason
from manager.state.tasks.scale import with_replica_count
from manager.state.tasks.slots import desired_replicas, has_job_mode, should_task_run
from manager.state.tasks.specs import task_spec
from manager.store.base import Change, PutObject
from manager.validation import admission
from tests.simulation.cluster import Simulation, template
from tests.simulation.worker import Behavior, Fault

NODES = ("node0", "node1", "node2")
# Each service may depend on those before it, under the condition given here.
CONDITIONS = {"db": "healthy", "migrate": "completed", "cron": "completed", "api": "started", "web": ""}
GOOD, CRASHING, MISSING, UNSCHEDULABLE = "good", "crashing", "missing", "unschedulable"  # image names
POLL_INTERVAL = 10  # seconds, as in the autoscaler
RUN_DURATION = timedelta(seconds=25)
QUIET_PERIOD = timedelta(seconds=40)


class UnapprovedVersion(NamedTuple):
    """Describes an image that may fill at most `slots` slots until it is approved, or until `promoted_at`."""

    service: str
    slots: int
    promoted_at: datetime | None


def image_of(spec: TaskSpec | None) -> str:
    return spec.container_spec.image if spec and spec.container_spec else ""


class CombinedWorld(Simulation):
    """Applies a seeded sequence of user actions and faults. `history` lists them, and safety is checked after every commit."""

    def __init__(self, seed: int) -> None:
        self.history: list[str] = []
        self.unapproved: dict[str, UnapprovedVersion] = {}  # by image
        self._deployed_specs: list[ServiceSpec] = []
        self._started_runs: dict[tuple[int, int | str], str] = {}  # task ID by run and slot of the scheduled job
        super().__init__(seed)
        self._change_load()
        self._targets = [*CONDITIONS, *[self.random.choice([*CONDITIONS])] * 5]  # most actions hit one service
        self.tracker = AutoscaleLoadTracker()
        self.fails = lambda task: self.image(task).startswith(CRASHING)
        self.rejects = lambda task: self.image(task).startswith(MISSING)
        self.commit(PutObject(Network(id="work", spec=NetworkSpec(name="work", driver="overlay"))))
        for node in NODES:
            self.add_node(node)
        for name in CONDITIONS:
            spec = self._random_spec(name, self._initial_mode(name), GOOD)
            self._deployed_specs.append(spec)
            self.history.append(f"create {describe_spec(spec)}")
            self.commit(PutObject(admission.admit_new_service(self.view, name, spec)))
        self.wait(self.random.choice((0, 90)))

    def image(self, task: Task) -> str:
        return image_of(task_spec(self.view, task))

    def commit(self, *changes: Change) -> None:
        super().commit(*changes)
        self._check_unapproved_versions()
        for change in changes:
            if isinstance(change.object, Task):
                self._check_run_starts_once(change.object)

    def _check_unapproved_versions(self) -> None:
        for image, version in self.unapproved.items():
            if version.promoted_at is None or self.now < version.promoted_at:
                slots = self._live_slots(version.service, image)
                assert len(slots) <= version.slots, f"unapproved version {image} of {version.service} has spread"

    def _check_run_starts_once(self, task: Task) -> None:
        if task.service_id == "cron" and task.job_iteration and task.status.state is TaskState.RUNNING:
            first = self._started_runs.setdefault((task.job_iteration.index, task.slot or task.node_id), task.id)
            assert first == task.id, f"run {task.job_iteration.index} has started twice"

    def behavior(self, task: Task) -> Behavior:
        behavior = super().behavior(task)
        if behavior.fault or task.service_id not in ("migrate", "cron"):
            return behavior
        return behavior._replace(fault=Fault(TaskState.RUNNING, RUN_DURATION.total_seconds(), TaskState.COMPLETE))

    def wait(self, seconds: int) -> None:
        """Let time pass, with the autoscaler polling the nodes."""
        for _ in range(seconds // POLL_INTERVAL):
            self.advance(POLL_INTERVAL)
            now, idle = self.now.timestamp(), 0.0 if self.has_requests else inf
            reports = {
                node: LoadReport(
                    id="",
                    at=now,
                    metrics=dict.fromkeys(request.metrics, self.queue_length),
                    idle=dict.fromkeys(request.idle_services, idle),
                )
                for node, request in self.tracker.build_requests(self.view).items()
                if not self.heartbeat_age(node)
            }
            for service in self.tracker.process_reports(self.view, reports, now):
                self.commit(PutObject(service))
            self.settle()

    def _initial_mode(self, name: str) -> ServiceMode:
        replicated, job = ServiceMode(replicated=Replicated(replicas=3)), ServiceMode(replicated_job=ReplicatedJob())
        modes = {
            "db": (replicated, ServiceMode(global_=Global())),
            "migrate": (job, ServiceMode(replicated=Replicated(replicas=1))),
            "cron": (job, job, ServiceMode(global_job=GlobalJob())),
        }
        return self.random.choice(modes.get(name, (replicated,)))

    def _random_spec(self, name: str, mode: ServiceMode, quality: str) -> ServiceSpec:
        choose, earlier = self.random.choice, [*CONDITIONS][: [*CONDITIONS].index(name)]
        exits = name in ("migrate", "cron")
        task = template(
            f"{quality}:{self.new_id()}",
            restart_policy=TaskRestartPolicy(condition="none") if exits or name == "web" else None,
            placement=Placement(constraints=["node.hostname==typo"]) if quality == UNSCHEDULABLE else None,
            networks=[NetworkAttachmentConfig(target="work")],
        )
        dependencies = [
            Dependency(service=other, condition=CONDITIONS[other], restart=other == "db" and choose((False, True)))
            for other in earlier
            if self.random.random() < 0.3
        ]
        spec = ServiceSpec(name=name, task_template=task, mode=mode, depends_on=dependencies)
        if name == "cron":
            cron, overlap = choose(("* * * * *", "@every 20s", "@every 3m")), choose(("", "forbid", "replace"))
            return replace(spec, schedule=Schedule(cron="* * * * *" if overlap == "replace" else cron, overlap=overlap))
        if exits:
            return spec
        update = UpdateConfig(
            parallelism=choose((0, 1, 2)),
            failure_action=choose(("pause", "continue", "rollback")),
            monitor=5 * SECOND,
            order=choose(("stop-first", "start-first")),
        )
        timed = Canary(tasks=1, quiet_period=QUIET_PERIOD.seconds * SECOND)
        spec = replace(spec, update_config=update, canary=choose((None, Canary(tasks=1), Canary(tasks=2), timed)))
        if name == "web":
            rule = Autoscale(min=0, max=4, url="http://db/length", per_task=1, down_after=20 * SECOND)
            rule = choose((rule, rule, replace(rule, min=2), Autoscale(min=0, max=1, down_after=SECOND)))
            return replace(spec, autoscale=rule, web=[WebRoute(host="shop.example.com", port=80)])
        return spec

    def deploy(self, name: str, quality: str) -> None:
        """Update the service to a new image."""
        self._apply_spec(self._random_spec(name, self.service(name).spec.mode, quality))

    def _apply_spec(self, spec: ServiceSpec) -> None:
        """Update a service, and record whether its version needs approval."""
        service, image = self.service(spec.name), image_of(spec.task_template)
        self.history.append(f"deploy {describe_spec(spec)}")
        self._deployed_specs.append(spec)
        updated = admission.admit_service_update(self.view, service, spec)
        slots, replicas = self._live_slots(spec.name), desired_replicas(updated.spec.mode)
        superseded = self.unapproved.get(image_of(service.spec.task_template))  # its slots pass to the new canary
        stable = service.previous_spec if service.canary_state and service.previous_spec else service.spec
        if not spec.canary or image == image_of(stable.task_template):
            self.unapproved.pop(image, None)
        elif image != image_of(service.spec.task_template):
            self.unapproved.pop(image, None)
            most_replicas = spec.autoscale.max if spec.autoscale else replicas
            if slots and most_replicas != 1:
                promoted_at = self.now + QUIET_PERIOD if spec.canary.quiet_period else None
                size = max(
                    spec.canary.tasks, superseded.slots if superseded else 0, len(self._live_slots(spec.name, image))
                )
                self.unapproved[image] = UnapprovedVersion(spec.name, size, promoted_at)
        self.commit(PutObject(updated))

    def _live_slots(self, name: str, image: str = "") -> set[int | str]:
        tasks = filter(should_task_run, self.view.find(Task, "service", name))
        return {task.slot or task.node_id for task in tasks if not image or self.image(task) == image}

    def approve(self, service: Service) -> None:
        if awaits_approval(service):
            self.unapproved.pop(image_of(service.spec.task_template), None)
            self.commit(PutObject(promote_canary(service, self.now)))

    def start(self, service: Service) -> None:
        if changes := start_service(self.view, service, self.new_id):
            self.commit(*changes)

    def _update(self, service: Service) -> None:
        self.deploy(service.id, self.random.choice((GOOD, GOOD, GOOD, CRASHING, MISSING, UNSCHEDULABLE)))

    def _redeploy(self, service: Service) -> None:
        """Deploy an earlier spec again, as a stack rollback does."""
        self._apply_spec(self.random.choice([spec for spec in self._deployed_specs if spec.name == service.id]))

    def _scale(self, service: Service) -> None:
        if service.id in ("db", "api") and service.spec.mode.replicated:
            spec = with_replica_count(service.spec, self.random.choice((0, 1, 3, 5)))
            self.history.append(f"  to {desired_replicas(spec.mode)}")
            self.commit(PutObject(admission.admit_service_update(self.view, service, spec)))

    def _roll_back(self, service: Service) -> None:
        with suppress(InvalidArgument):  # there is no previous spec
            self.commit(*roll_back_service(self.view, service).changes)

    def _stop(self, service: Service) -> None:
        self.commit(PutObject(replace(service, stopped=True)))

    def _run_job(self, service: Service) -> None:
        if has_job_mode(service) and not service.stopped and not run_blocked_reason(service):
            self.commit(PutObject(admission.admit_job_run(self.view, service, None)))

    def _kill_task(self, service: Service) -> None:
        for task in self.running(service.id)[:1]:
            self.report(task, TaskState.FAILED)

    def _change_node(self) -> None:
        busy = [task.node_id for task in self.tasks("cron") if task.status.state is TaskState.RUNNING]
        node, state = self.random.choice((*NODES, *busy * 3)), self.random.choice(("ready", "ready", "ready", "down"))
        availability = self.random.choice(("active", "active", "drain"))
        self.history.append(f"  {node} {state} {availability}")
        self.set_node(node, state=state, availability=availability)

    def _change_load(self) -> None:
        self.queue_length = self.random.choice((0.0, 0.0, 1.0, 4.0))  # the custom metric: one task per entry
        self.has_requests = self.random.random() < 0.5
        self.history.append(f"  queue {self.queue_length}, requests {self.has_requests}")

    def change_leader(self) -> None:
        super().change_leader()
        self.tracker = AutoscaleLoadTracker()

    def act(self) -> None:
        """Perform one random action, then let the cluster react for anything from a few worker steps to a minute."""
        on_service = [self._update] * 4 + [self._redeploy, self._scale, self._roll_back, self.approve] * 2
        on_service += [self._stop, self.start, self.start, self._run_job, self._kill_task]
        if self.random.random() < 0.7:
            action, name = self.random.choice(on_service), self.random.choice(self._targets)
            self.history.append(f"{self.now:%M:%S} {action.__name__} {name}")
            action(self.service(name))
        else:
            event = self.random.choice((self._change_node, self._change_node, self._change_load, self.change_leader))
            self.history.append(f"{self.now:%M:%S} {event.__name__}")
            event()
        self.settle()
        self.work(rounds=self.random.randint(0, 6))
        self.wait(self.random.choice((0, 0, 10, 10, 60)))


def describe_spec(spec: ServiceSpec) -> str:
    update = spec.update_config
    details = (
        image_of(spec.task_template),
        f"replicas={desired_replicas(spec.mode)}",
        update and f"{update.order} parallelism={update.parallelism} on-failure={update.failure_action}",
        spec.canary,
        spec.schedule and f"{spec.schedule.cron!r} overlap={spec.schedule.overlap}",
        spec.autoscale and f"autoscale={spec.autoscale.min}..{spec.autoscale.max}",
        [(dependency.service, dependency.restart) for dependency in spec.depends_on],
    )
    return " ".join(map(str, (spec.name, *filter(None, details))))
