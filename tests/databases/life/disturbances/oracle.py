"""Judges a disturbance in both directions: Shoal must not do worse than doing nothing, and must replace a dead server on time."""

import math
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from examples.lab.host import Host
from examples.lab.layout import LabError
from examples.lab.processes import load_factor, run
from tests.databases.life.client import RowClient
from tests.databases.life.disturbances import consistency
from tests.databases.life.disturbances.deadlines import Outage, require_timely_recovery, require_truthful_status
from tests.databases.life.disturbances.extras import LEDGER, LOG_VOLUME, MIGRATION, SOLE_WRITER
from tests.databases.life.disturbances.recording import Sample, record_samples, record_status, record_visits
from tests.databases.life.disturbances.site import DATABASE, JOB, WEB, DisturbedSite, route_hostname
from tests.databases.life.invariants import CURL, InvariantViolation
from tests.databases.life.site import log, require, retry
from tests.databases.row_cluster import VOLUME
from tests.harness.lab import service_containers
from tests.harness.stop_exceptions import RECOVERY_DEADLINE, StopException
from worker.engine.container.container import SERVICE_NAME_LABEL, TASK_LABEL

START_TIME = 2  # seconds until a new stateless task passes its first check, on an idle machine
MAX_LOSS = 10  # seconds of writes that a failover may lose, on an idle machine
_DESIRED_STATES = ("running", "complete")  # of a task that should keep running, and of a job


class Guarantee(StrEnum):
    NO_STOP = "no healthy task stops"
    REPLACED_FIRST = "a task stops only after its replacement has started"
    JOB_SURVIVES = "no job dies"
    JOB_RUNS_ONCE = "no run starts again"
    NO_FREEZE = "no writer is frozen"
    NO_FAILOVER = "nothing fails over"
    NO_LOSS = "no acknowledged write is lost"
    BOUNDED_LOSS = "a failover loses only seconds"
    ONE_MOMENT = "a writer's volumes fail over to one moment"
    MIGRATES_ONCE = "a migration runs once per deploy, and never twice at once"
    ONE_WRITER = "shared storage has one writer"
    RECOVERY = "the cluster recovers without help"
    TIMELY_RECOVERY = "a stateless service is back on time"
    TRUTHFUL_STATUS = "status reports a service without a reachable task"
    TASKS_START = "new tasks start"
    DEPLOY_WORKS = "a deploy works"


class RunningTask(NamedTuple):
    id: str
    service: str
    host: Host


class Oracle:
    def __init__(self, site: DisturbedSite, client: RowClient, counts: Counter[str]) -> None:
        self._site = site
        self._client = client
        self._counts = counts
        self._stateless_services = [*site.stateless_services, *site.sidecars]
        self._replicas = dict.fromkeys([*site.volume_writers, *site.homes, *site.sidecars], 1) | {WEB: site.size}
        self._services = [JOB, *self._replicas]
        self._lost_rows: set[int] = set()  # in failovers that were allowed
        self._prepare_step(site.now())

    def _prepare_step(self, replicated_until: float) -> None:
        """Wait for a replica with all writes until this time, and remember the state that the next disturbance must preserve."""
        site = self._site
        retry(partial(site.require_replica, since=replicated_until))
        self.primary = retry(site.primary)
        self.replica = retry(site.find_replica)
        self._replicated_until = replicated_until
        self._tasks = retry(self._read_converged_tasks)
        self._granted: dict[tuple[StopException, Host], float] = {}  # the duration from which each applies
        self._duration = 0.0  # of the disturbance, until all servers were ready again
        self.powered_off: set[Host] = set()
        self._may_move_volume = False
        self._updated_services: set[str] = set()
        self._deploy_count = 0
        self._samples: list[Sample] = []

    @contextmanager
    def checking(self, guarantee: Guarantee) -> Iterator[None]:
        self._counts[guarantee] += 1
        try:
            yield
        except LabError as error:
            violation = InvariantViolation(guarantee, str(error))
            log(f"  {violation}")
            raise violation from None

    # -- during a disturbance

    def grant(self, exception: StopException, hosts: Iterable[Host], *, after: float = 0) -> None:
        """Allow the exception's action on these hosts in the current step, if the disturbance lasts for `after` seconds."""
        self._granted |= {(exception, host): after for host in hosts}

    def _is_granted(self, exception: StopException, host: Host) -> bool:
        return self._duration >= self._granted.get((exception, host), math.inf)

    def expect_power_off(self, hosts: Iterable[Host]) -> None:
        """Record that the tasks of these hosts end without Shoal's fault."""
        self.powered_off.update(hosts)

    def expect_clean_shutdown(self, host: Host) -> None:
        self.expect_power_off([host])
        self._may_move_volume = host is self.primary

    def expect_deploy(self, *changed_services: str) -> None:
        """Record that a deploy runs the migration, and replaces the tasks of these services."""
        self._deploy_count += 1
        self._updated_services.update(changed_services)

    @contextmanager
    def recording(self) -> Iterator[list[Sample]]:
        with record_samples(self._site) as self._samples:
            yield self._samples

    @contextmanager
    def checking_step(self) -> Iterator[list[Sample]]:
        """Record the disturbance that the block applies, and yield the samples. Then check it, and deploy."""
        site = self._site
        started_at = time.monotonic()
        with self.recording() as samples:
            yield samples
            log("  checking")
            ended_at = site.now()
            with self.checking(Guarantee.RECOVERY):
                for host in site.members:
                    retry(partial(site.require_ready, host))
                self._duration = time.monotonic() - started_at
                retry(self._read_converged_tasks)
                site.unblock_starts()
                retry(self._require_pages)
                survivors = retry(self._read_converged_tasks)

        has_failed_over = self._check_failover()
        if site.has_extras:
            self._check_extras(has_failed_over=has_failed_over)
        self._check_nothing_froze()
        self._check_tasks_survived(self._tasks, survivors, has_failed_over=has_failed_over)
        self._check_replacements_came_first()
        self._check_no_run_started(survivors)
        self._check_writes(has_failed_over=has_failed_over)
        with self.checking(Guarantee.RECOVERY):
            retry(partial(self._require_probes, ended_at))
            site.restore_placement()
            site.start_missing_jobs()
        self._check_deploy(ended_at)

    @contextmanager
    def checking_deadlines(self, reachable: Sequence[Host]) -> Iterator[None]:
        """Check the block, during which all other servers are silent, as the visitors and users of these servers see it."""
        site = self._site
        has_quorum = site.is_quorum(reachable)
        entries = reachable if has_quorum and not site.are_starts_blocked else []
        terminals = sorted(reachable, key=lambda host: host not in site.managers)[:1]

        started_at = time.monotonic()
        with record_visits(site, entries) as visits, record_status(site, terminals) as reports:
            yield
            outage = Outage(started_at, time.monotonic(), reachable, has_quorum)

        try:
            start_time = START_TIME * load_factor()
            has_outlasted_deadline = outage.ended_at - outage.started_at > RECOVERY_DEADLINE + start_time
            if entries and has_outlasted_deadline:  # otherwise the check could not fail, and must not be counted
                with self.checking(Guarantee.TIMELY_RECOVERY):
                    require_timely_recovery(outage, visits, start_time)
        finally:  # an outage that is both long and hidden reports both
            if terminals:
                with self.checking(Guarantee.TRUTHFUL_STATUS):
                    require_truthful_status(outage, reports, self._samples, [DATABASE, *site.stateless_services])

    # -- after a disturbance

    def _check_deploy(self, replicated_until: float) -> None:
        log("  deploying")
        with self.checking(Guarantee.RECOVERY):
            unchanged = {task for task in retry(self._read_converged_tasks) if task.service != WEB}
        with self.checking(Guarantee.DEPLOY_WORKS):
            self._site.deploy()
            retry(self._require_pages)
        with self.checking(Guarantee.RECOVERY):
            self._prepare_step(replicated_until)
        self._check_tasks_survived(unchanged, self._tasks, has_failed_over=False)

    def _read_converged_tasks(self) -> set[RunningTask]:
        """Return the stack's running containers. Raises LabError while the managers want others, so a pending stop is not missed."""
        site = self._site
        running = {
            RunningTask(container["Labels"][TASK_LABEL], container["Labels"][SERVICE_NAME_LABEL], host)
            for host in site.members
            for container in site.call("/containers/json", host)
            if container["Labels"].get(SERVICE_NAME_LABEL) in self._services
        }
        tasks = site.call("/tasks", filters={"service": self._services})
        desired = {
            task["ID"]
            for task in tasks
            if task["DesiredState"] in _DESIRED_STATES and task["Status"]["State"] not in ("complete", "failed")
        }
        differing = desired ^ {task.id for task in running}
        require(not differing, f"the managers and the servers disagree on whether these tasks run: {sorted(differing)}")

        counts = Counter(task.service for task in running)
        for service, replicas in self._replicas.items():
            require(counts[service] == replicas, f"{service} has {counts[service]} tasks instead of {replicas}")
        return running

    def _check_failover(self) -> bool:
        """Return whether the volume has failed over."""
        volume = retry(self._site.volume)
        has_moved = volume["Home"] != self.primary.name
        if has_moved and self._is_granted(StopException.FAILOVER, self.primary):
            self._count_exception(StopException.FAILOVER, f"the volume has failed over to {volume['Home']}")
            for name in self._site.volumes:
                if retry(partial(self._site.volume, name))["Losses"]:
                    self._site.shoal("volume", "ack", name)
            return True

        with self.checking(Guarantee.NO_FAILOVER):
            require(not has_moved or self._may_move_volume, f"{volume['Home']} has replaced {self.primary.name}")
            require(not volume["Losses"], f"the volume reports {volume['Losses']}")
        return False

    def _check_extras(self, *, has_failed_over: bool) -> None:
        with self.checking(Guarantee.ONE_WRITER):
            consistency.require_no_overlap(self._samples, SOLE_WRITER)
        with self.checking(Guarantee.MIGRATES_ONCE):
            consistency.require_no_overlap(self._samples, MIGRATION)
            consistency.require_at_most_runs(self._samples, MIGRATION, self._deploy_count)
        if has_failed_over:
            with self.checking(Guarantee.ONE_MOMENT):
                consistency.require_one_moment(*self._read_finished_ledger_files())

    def _read_finished_ledger_files(self) -> tuple[dict[str, int], dict[str, int]]:
        """Return the record counts in the log and in the data, without the file that is still growing."""
        logged = self._site.count_ledger_records(LOG_VOLUME)
        written = self._site.count_ledger_records(VOLUME)

        def find_growing_file() -> str:
            later = self._site.count_ledger_records(LOG_VOLUME)
            growing = [file for file in later if later[file] != logged.get(file)]
            require(growing, f"{LEDGER} does not write")
            return growing[0]

        current = retry(find_growing_file)
        logged.pop(current, None)
        written.pop(current, None)
        require(logged, f"{LOG_VOLUME} has no file from before the failover")
        return logged, written

    def _check_nothing_froze(self) -> None:
        was_frozen = any(sample.is_frozen for sample in self._samples)
        if was_frozen and self._is_granted(StopException.FREEZE, self.primary):
            self._count_exception(StopException.FREEZE, f"{DATABASE} was frozen")
            return
        with self.checking(Guarantee.NO_FREEZE):
            require(not was_frozen, f"{DATABASE} was frozen")

    def _check_tasks_survived(
        self, tasks: Collection[RunningTask], running: Collection[RunningTask], *, has_failed_over: bool
    ) -> None:
        for task in sorted(tasks, key=lambda task: task.service, reverse=True):
            if task.host in self.powered_off or task.service in self._updated_services:
                continue
            if has_failed_over and task.service in self._site.volume_writers:
                continue

            if task not in running and self._may_be_fenced(task):
                self._count_exception(StopException.FENCING, f"{task.service} on {task.host.name} was stopped")
                continue
            is_stateless = task.service in self._stateless_services
            if task not in running and is_stateless and self._is_granted(StopException.DEAD_HOST, task.host):
                self._count_exception(StopException.DEAD_HOST, f"{task.service} on {task.host.name} was replaced")
                continue
            with self.checking(Guarantee.JOB_SURVIVES if task.service == JOB else Guarantee.NO_STOP):
                require(task in running, f"task {task.id} of {task.service} on {task.host.name} has stopped")

    def _may_be_fenced(self, task: RunningTask) -> bool:
        if not self._is_granted(StopException.FENCING, task.host):
            return False
        if task.service in self._site.volume_writers:
            return not self._is_granted(StopException.FREEZE, task.host)  # a frozen task must resume
        return task.service == SOLE_WRITER and len(self._site.managers) > 1

    def _count_exception(self, exception: StopException, action: str) -> None:
        log(f"  {action}, to prevent {exception.prevents}")
        self._counts[exception.name] += 1

    def _check_replacements_came_first(self) -> None:
        """Check that each stateless service always had as many processes as the disturbance itself left it. There is no exception."""
        first = self._samples[0]
        for service in self._stateless_services:
            spared = sum(task.service == service and task.host not in self.powered_off for task in self._tasks)
            with self.checking(Guarantee.REPLACED_FIRST):
                for sample in self._samples:
                    count = sum(instance.service == service for instance in sample.instances)
                    elapsed = sample.at - first.at
                    require(count >= spared, f"{service} had {count} of {spared} processes after {elapsed:.0f} s")

    def _check_no_run_started(self, running: set[RunningTask]) -> None:
        """Compare processes too, because a run could also start again as the same task."""
        first, *later = self._samples
        new_hosts = {task.host.name for task in running - self._tasks if task.service == JOB}
        for sample in later:
            new_hosts |= {new.host.name for new in sample.instances - first.instances if new.service == JOB}
        with self.checking(Guarantee.JOB_RUNS_ONCE):
            require(not new_hosts, f"{JOB} has started on {sorted(new_hosts)}")

    def _check_writes(self, *, has_failed_over: bool) -> None:
        client = self._client
        in_flight = client.last_acknowledged + 1
        with self.checking(Guarantee.RECOVERY):
            retry(lambda: require(client.last_acknowledged > in_flight, "the database accepts no writes"))
            acknowledged = client.acknowledged()
            missing = acknowledged.keys() - retry(client.read_rows)

        if has_failed_over:
            lost = {row for row in missing - self._lost_rows if acknowledged[row] > self._replicated_until}
            log(f"  the failover has lost {len(lost)} rows")
            with self.checking(Guarantee.BOUNDED_LOSS):
                consistency.require_bounded_loss([acknowledged[row] for row in lost], MAX_LOSS * load_factor())
            self._lost_rows |= lost
        with self.checking(Guarantee.NO_LOSS):
            require(missing <= self._lost_rows, f"rows {sorted(missing - self._lost_rows)} are missing")

    def _require_probes(self, since: float) -> None:
        for host in self._site.members:
            for container in service_containers(host, WEB):
                results = self._site.call(f"/containers/{container}/json", host)["State"]["Health"]["Log"]
                passed = [datetime.fromisoformat(result["End"]) for result in results if result["ExitCode"] == 0]
                require(passed and max(passed).timestamp() > since, f"health checks have ended on {host.name}")

    def _require_pages(self) -> None:
        site = self._site
        for host in site.members:
            release = self._request(host, WEB)
            require(release == str(site.release), f"{host.name} serves release {release}, not {site.release}")
        for page, host in site.pages.items():
            self._request(host, page)

    def _request(self, host: Host, service: str) -> str:
        return run(*self._site.outside(*CURL, "--header", f"Host: {route_hostname(service)}", f"http://{host.ip}/"))
