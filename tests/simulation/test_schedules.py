"""Tests scheduled jobs in virtual time, with daylight saving changes, leader changes and long manager outages."""

import itertools
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from common.errors import InvalidArgument
from common.model import Cluster, ContainerSpec, ServiceMode, ServiceSpec, TaskSpec, TaskState
from common.model.service import Dependency, GlobalJob, JobRun, Placement, ReplicatedJob, Schedule, TaskRestartPolicy
from common.model.shared import HealthConfig
from common.model.task import UNKNOWN_EXIT_CODE, ContainerStatus
from manager.state.services.health import assess_health
from manager.state.tasks.runs import COMPLETE, FAILED, RUNNING, SKIPPED, STOPPED, last_run_error, start_job_run
from manager.state.tasks.specs import task_spec
from manager.store.base import PutObject
from manager.validation.admission import admit_new_service, admit_service_update
from tests.simulation.cluster import Simulation, template

HOUR, DAY = 3600, 86400
JOB = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=1))


class JobSimulation(Simulation):
    """Simulates one node and a service named "job", created as the API would create it."""

    def __init__(self, schedule: Schedule | None, begin: datetime, **fields: object) -> None:
        super().__init__()
        self.now = begin
        self.add_node("node0")
        self.busy = False  # if true, tasks never complete
        template = TaskSpec(container_spec=ContainerSpec(image="job:1", args=["all"]))
        spec = replace(ServiceSpec(name="job", mode=JOB, schedule=schedule, task_template=template), **fields)
        self.commit(PutObject(admit_new_service(self.view, "job", spec)))
        self.settle()

    def behavior(self, task):
        return super().behavior(task)._replace(is_busy=self.busy)

    def runs(self) -> list[JobRun]:
        status = self.service("job").job_status
        assert status is not None
        return status.runs

    def due_times(self) -> list[str]:
        """Return the scheduled time of each run, in UTC."""
        return [f"{run.due:%d %H:%M}" for run in self.runs() if run.due]

    def states(self) -> list[str]:
        return [run.state for run in self.runs()]

    def update_job(self, **fields: object) -> None:
        service = self.service("job")
        self.commit(PutObject(admit_service_update(self.view, service, replace(service.spec, **fields))))
        self.settle()


def utc_time(text: str) -> datetime:
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def test_run_that_is_assigned_to_a_node_which_has_just_died_starts_elsewhere() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:59"))
    cluster.step = lambda task, step=cluster.step: task.node_id != "node0" and step(task)
    cluster.advance(62)
    assert [task.node_id for task in cluster.tasks("job")] == ["node0"]

    cluster.add_node("node1")
    cluster.set_node("node0", state="down")
    cluster.advance(5)
    assert cluster.states() == [COMPLETE]


def test_job_runs_on_schedule_and_not_on_create_or_update() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    assert not cluster.tasks("job")
    assert assess_health(cluster.view, cluster.service("job")).state == "well"
    cluster.advance(HOUR)
    cluster.update_job(labels={"a": "b"})
    assert (cluster.due_times(), cluster.states()) == (["01 01:00"], [COMPLETE])
    cluster.advance(2 * HOUR)
    assert cluster.due_times() == ["01 01:00", "01 02:00", "01 03:00"]


@pytest.mark.parametrize(
    ("start", "due"),
    [
        ("2026-03-28 12:00", ["29 01:00", "30 00:30", "31 00:30"]),  # the 29th has no 02:30, so it runs at 03:00
        ("2026-10-24 12:00", ["25 00:30", "26 01:30", "27 01:30"]),  # 02:30 occurs twice on the 25th
    ],
)
@pytest.mark.parametrize("cron", ["30 2 * * *", "15 30 2 * * *"])
def test_daylight_saving_change_neither_skips_nor_duplicates_run(cron: str, start: str, due: list[str]) -> None:
    cluster = JobSimulation(Schedule(cron=cron, timezone="Europe/Berlin"), utc_time(start))
    for _ in range(3 * 24):
        cluster.advance(HOUR)
        cluster.change_leader()
    assert cluster.due_times() == due


def test_new_leader_with_clock_skew_neither_skips_nor_duplicates_run() -> None:
    cluster = JobSimulation(Schedule(cron="*/10 * * * *"), utc_time("2026-01-01 00:05"))
    for skew in (0, -400, 500, -300, 0):
        cluster.advance(600)
        cluster.now += timedelta(seconds=skew)
        cluster.change_leader()
        cluster.settle()
    cluster.advance(600)
    due = [run.due for run in cluster.runs() if run.due]
    assert len(due) >= 5
    assert {after - before for before, after in itertools.pairwise(due)} == {timedelta(minutes=10)}


def test_a_clock_that_was_far_ahead_does_not_keep_the_job_waiting() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.now = utc_time("2027-01-01 00:10")
    cluster.advance(1)
    cluster.now = utc_time("2026-01-01 00:20")
    cluster.change_leader()
    cluster.advance(HOUR)
    assert cluster.due_times() == ["01 00:00", "01 01:00"]


def set_clock_ahead_briefly(cluster: JobSimulation, hours: int) -> None:
    cluster.now += timedelta(hours=hours)
    cluster.advance(15)
    cluster.now -= timedelta(hours=hours)
    cluster.settle()


@pytest.mark.parametrize("cron", ["*/5 * * * * *", "@every 5s", "*/5 * 0-3 * * *"])
def test_frequent_job_continues_after_the_clock_is_set_back(cron: str) -> None:
    cluster = JobSimulation(Schedule(cron=cron), utc_time("2026-01-01 00:10"))
    set_clock_ahead_briefly(cluster, 2)
    before = cluster.runs()[-1].iteration
    cluster.advance(45)
    assert cluster.runs()[-1].iteration - before == 9


@pytest.mark.parametrize("hours", [2, 8, 30])
def test_fixed_time_run_does_not_repeat_after_the_clock_is_set_back(hours: int) -> None:
    cluster = JobSimulation(Schedule(cron="0 3 * * *"), utc_time("2026-01-01 02:00"))
    set_clock_ahead_briefly(cluster, hours)
    for _ in range(3 * 24):
        cluster.advance(HOUR)
    assert sorted(cluster.due_times()) == ["01 03:00", "02 03:00", "03 03:00"]


def test_only_last_missed_run_starts_after_manager_outage() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.now += timedelta(days=1)
    cluster.change_leader()
    cluster.advance(60)
    assert cluster.due_times() == ["02 00:00"]
    cluster.advance(HOUR)
    assert cluster.due_times() == ["02 00:00", "02 01:00"]


def test_a_missed_run_is_skipped_after_its_deadline() -> None:
    schedule = Schedule(cron="0 3 * * *", start_deadline=HOUR * 10**9)
    cluster = JobSimulation(schedule, utc_time("2026-01-01 00:00"))
    cluster.now += timedelta(hours=5)
    cluster.change_leader()
    cluster.advance(60)
    assert cluster.states() == [SKIPPED]
    assert not cluster.tasks("job")
    cluster.now = utc_time("2026-01-02 03:30")
    cluster.change_leader()
    cluster.advance(60)
    assert cluster.states() == [SKIPPED, COMPLETE]


@pytest.mark.parametrize(
    ("overlap", "states", "running"),
    [
        ("", [RUNNING, RUNNING, RUNNING], 3),
        ("forbid", [RUNNING, SKIPPED], 1),
        ("replace", [STOPPED, STOPPED, RUNNING], 1),
    ],
)
def test_overlap_policy_controls_concurrent_runs(overlap: str, states: list[str], running: int) -> None:
    cluster = JobSimulation(Schedule(cron="@hourly", overlap=overlap), utc_time("2026-01-01 00:10"))
    cluster.busy = True
    cluster.advance(3 * HOUR)
    assert cluster.states() == states
    alive = [task for task in cluster.tasks("job") if task.status.state is TaskState.RUNNING]
    assert len(alive) == running
    cluster.busy = False
    cluster.advance(60)
    assert RUNNING not in cluster.states()
    assert COMPLETE in cluster.states()


def test_dependents_wait_for_first_run_only_with_completed_condition() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    for name, condition, ready in (("web", "started", True), ("report", "completed", False)):
        dependencies = [Dependency(service="job", condition=condition)]
        cluster.create(name, ServiceSpec(name=name, task_template=template(), depends_on=dependencies))
        cluster.advance(60)
        assert bool(cluster.running(name)) is ready
    cluster.advance(HOUR)
    assert cluster.running("report")


def test_active_run_keeps_its_spec_when_job_is_updated() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.busy = True
    cluster.advance(HOUR)
    [task] = cluster.tasks("job")
    cluster.update_job(task_template=TaskSpec(container_spec=ContainerSpec(image="job:2")))
    assert [(t.id, t.status.state) for t in cluster.tasks("job")] == [(task.id, TaskState.RUNNING)]
    cluster.advance(HOUR)
    assert [t.spec_version.index for t in sorted(cluster.tasks("job"), key=lambda t: t.created_at)] == [1, 2]


def test_failed_run_is_not_retried_and_is_reported_until_next_success() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.fails = lambda task: True
    cluster.advance(HOUR)
    assert (cluster.states(), len(cluster.tasks("job"))) == ([FAILED], 1)
    assert last_run_error(cluster.service("job")).startswith("run 1 failed")
    cluster.fails = lambda task: False
    cluster.advance(HOUR)
    assert cluster.states() == [FAILED, COMPLETE]
    assert not last_run_error(cluster.service("job"))


def test_retries_within_a_run_use_the_updated_spec() -> None:
    policy = TaskRestartPolicy(condition="on-failure", delay=60 * 10**9, max_attempts=2)
    template = TaskSpec(container_spec=ContainerSpec(image="job:1"), restart_policy=policy)
    cluster = JobSimulation(Schedule(cron="@daily"), utc_time("2026-01-01 23:59"), task_template=template)
    cluster.fails = lambda task: True
    cluster.advance(70)
    cluster.update_job(task_template=replace(template, container_spec=ContainerSpec(image="job:2")))
    cluster.advance(HOUR)
    failed = [task.spec_version.index for task in cluster.tasks("job") if task.status.state is TaskState.FAILED]
    assert (cluster.states(), failed) == ([FAILED], [1, 2, 2, 2])


def test_run_history_limit_retains_failed_runs_separately() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.fails = lambda task: cluster.now.hour <= 2
    cluster.advance(12 * HOUR)
    assert [run.iteration for run in cluster.runs()] == [1, 2, 8, 9, 10, 11, 12]
    assert {task.job_iteration.index for task in cluster.tasks("job") if task.job_iteration} == {1, 2, *range(8, 13)}


def test_stopped_job_resumes_at_next_scheduled_time_after_start() -> None:
    cluster = JobSimulation(Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"))
    cluster.busy = True
    cluster.advance(HOUR)
    cluster.commit(PutObject(replace(cluster.service("job"), stopped=True)))
    cluster.busy = False
    cluster.advance(3 * HOUR)
    assert cluster.states() == [STOPPED]
    cluster.commit(PutObject(replace(cluster.service("job"), stopped=False)))
    cluster.advance(HOUR)
    assert cluster.due_times() == ["01 01:00", "01 05:00"]


def test_on_demand_run_of_unscheduled_job_uses_its_own_arguments() -> None:
    cluster = JobSimulation(None, utc_time("2026-01-01 00:10"))
    cluster.advance(60)
    assert not cluster.runs()
    assert len(cluster.tasks("job")) == 1
    cluster.commit(PutObject(start_job_run(cluster.service("job"), cluster.now, args=["one"])))
    cluster.advance(60)
    assert cluster.states() == [COMPLETE, COMPLETE]
    specs = [task_spec(cluster.view, task) for task in sorted(cluster.tasks("job"), key=lambda task: task.created_at)]
    assert [spec.container_spec.args for spec in specs if spec and spec.container_spec] == [["all"], ["one"]]
    cluster.update_job(labels={"a": "b"})
    cluster.advance(60)
    assert not cluster.runs()
    assert len(cluster.tasks("job")) == 1


def test_global_job_run_fails_after_waiting_five_minutes_for_a_down_node() -> None:
    cluster = JobSimulation(
        Schedule(cron="@hourly"), utc_time("2026-01-01 00:10"), mode=ServiceMode(global_job=GlobalJob())
    )
    cluster.add_node("node1")
    cluster.busy = True
    cluster.advance(HOUR)
    assert len(cluster.tasks("job")) == 2
    cluster.set_node("node1", state="down")
    cluster.busy = False
    cluster.advance(299)
    assert cluster.states() == [RUNNING]

    cluster.advance(20)
    [run] = cluster.runs()
    assert (run.state, run.err) == (FAILED, "node is down")


def busy_job(overlap: str = "forbid", **fields: object) -> JobSimulation:
    """Return a simulation at 01:10, in which run 1 of an hourly job is active."""
    cluster = JobSimulation(Schedule(cron="@hourly", overlap=overlap), utc_time("2026-01-01 00:10"), **fields)
    cluster.busy = True
    cluster.advance(HOUR)
    return cluster


def test_run_finishes_on_its_drained_node() -> None:
    cluster = busy_job()
    cluster.add_node("node1")
    cluster.set_node("node0", availability="drain")
    cluster.advance(60)
    cluster.busy = False
    cluster.advance(60)
    assert (cluster.states(), [task.node_id for task in cluster.tasks("job")]) == ([COMPLETE], ["node0"])


def test_run_on_lost_node_fails_and_is_not_repeated() -> None:
    cluster = busy_job()
    cluster.add_node("node1")
    cluster.set_node("node0", state="down")
    cluster.advance(320)
    assert ([(run.state, run.err) for run in cluster.runs()], len(cluster.tasks("job"))) == (
        [(FAILED, "node is down")],
        1,
    )


def test_run_with_a_restart_policy_leaves_its_drained_node() -> None:
    cluster = busy_job(task_template=template(restart_policy=TaskRestartPolicy(condition="on-failure")))
    cluster.add_node("node1")
    cluster.set_node("node0", availability="drain")
    cluster.advance(60)
    assert [task.node_id for task in cluster.tasks("job") if task.status.state is TaskState.RUNNING] == ["node1"]


def test_global_run_does_not_wait_for_a_drained_node() -> None:
    retried = template(restart_policy=TaskRestartPolicy(condition="on-failure"))
    cluster = busy_job(task_template=retried, mode=ServiceMode(global_job=GlobalJob()))
    cluster.set_node("node0", availability="drain")
    cluster.advance(60)
    assert cluster.states() == [FAILED]


@pytest.mark.parametrize("mode", [JOB, ServiceMode(global_job=GlobalJob())])
def test_corrected_constraint_unblocks_the_pending_run(mode: ServiceMode) -> None:
    cluster = busy_job(task_template=template(placement=Placement(constraints=["node.hostname==typo"])), mode=mode)
    cluster.busy = False
    cluster.update_job(task_template=template())
    cluster.advance(HOUR)
    assert cluster.states() == [COMPLETE, COMPLETE]


def test_runs_do_not_queue_up_behind_a_missing_dependency() -> None:
    cluster = busy_job(overlap="", depends_on=[Dependency(service="db", condition="started")])
    cluster.advance(3 * HOUR)
    cluster.create("db", ServiceSpec(name="db", task_template=template()))
    cluster.advance(60)
    assert [(run.state, run.err) for run in cluster.runs()] == [
        (RUNNING, ""),
        (SKIPPED, "run 1 is still waiting to start"),
    ]
    assert [task.status.state for task in cluster.tasks("job")] == [TaskState.RUNNING]


@pytest.mark.parametrize(("exit_code", "state"), [(UNKNOWN_EXIT_CODE, RUNNING), (1, SKIPPED)])
def test_skipped_run_starts_late_only_if_the_active_run_had_died_in_a_reboot(exit_code: int, state: str) -> None:
    cluster = busy_job()
    cluster.advance(HOUR)
    [task] = cluster.tasks("job")
    status = replace(task.status, state=TaskState.FAILED, container_status=ContainerStatus(exit_code=exit_code))
    cluster.commit(PutObject(replace(task, status=status)))
    cluster.advance(60)
    assert (cluster.states(), cluster.due_times()) == ([FAILED, state], ["01 01:00", "01 02:00"])


def test_service_that_waits_for_the_next_scheduled_run_suggests_running_the_job() -> None:
    cluster = JobSimulation(Schedule(cron="@daily"), utc_time("2026-01-01 00:10"))
    dependencies = [Dependency(service="job", condition="completed")]
    cluster.create("web", ServiceSpec(name="web", task_template=template(), depends_on=dependencies))
    assert cluster.health().state == "troubled"
    assert "`shoal service run job`" in cluster.health().reason


@pytest.mark.parametrize(
    ("configured", "test"), [(None, ["NONE"]), (HealthConfig(test=["CMD", "true"]), ["CMD", "true"])]
)
def test_runs_ignore_the_health_check_of_the_image(configured: HealthConfig | None, test: list[str]) -> None:
    cluster = busy_job(task_template=TaskSpec(container_spec=ContainerSpec(image="web:1", healthcheck=configured)))
    spec = task_spec(cluster.view, cluster.tasks("job")[0])
    assert spec
    assert spec.container_spec == ContainerSpec(image="web:1", healthcheck=HealthConfig(test=test))


def test_interval_schedule_keeps_its_rhythm_across_an_outage() -> None:
    cluster = JobSimulation(Schedule(cron="@every 1h30m"), utc_time("2026-01-01 00:10"))
    cluster.advance(3 * HOUR)
    cluster.now += timedelta(hours=5)
    cluster.change_leader()
    cluster.advance(HOUR)
    assert cluster.due_times() == ["01 01:30", "01 03:00", "01 07:30", "01 09:00"]


@pytest.mark.parametrize("interval", ["", "0s", "-1h", "1500ms", "soon", "1h 2m", "9000h"])
def test_invalid_interval_is_rejected(interval: str) -> None:
    with pytest.raises(InvalidArgument, match="use an interval in whole seconds"):
        JobSimulation(Schedule(cron=f"@every {interval}"), utc_time("2026-01-01 00:10"))


def test_dependents_start_although_the_runs_always_overlap() -> None:
    cluster = busy_job(overlap="")
    cluster.advance(HOUR)
    dependencies = [Dependency(service="job", condition="completed")]
    cluster.create("web", ServiceSpec(name="web", task_template=template(), depends_on=dependencies))
    cluster.report(min(cluster.tasks("job"), key=lambda task: task.created_at), TaskState.COMPLETE)
    cluster.advance(60)
    assert (cluster.states(), len(cluster.running("web"))) == ([COMPLETE, RUNNING], 1)


def test_global_run_without_an_eligible_node_is_reported() -> None:
    nowhere = template(placement=Placement(constraints=["node.hostname==typo"]))
    cluster = busy_job(task_template=nowhere, mode=ServiceMode(global_job=GlobalJob()))
    health = assess_health(cluster.view, cluster.service("job"))
    assert (health.state, health.reason) == ("troubled", "no available node satisfies its placement constraints")


def test_rehearsal_starts_no_scheduled_run() -> None:
    cluster = JobSimulation(Schedule(cron="0 * * * *"), datetime(2026, 1, 1, 0, 30, tzinfo=UTC))
    cluster.commit(PutObject(replace(cluster.view.get(Cluster, "cluster"), is_rehearsal=True)))
    cluster.advance(HOUR)
    assert (cluster.states(), [*cluster.tasks("job")]) == ([SKIPPED], [])
