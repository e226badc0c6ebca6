"""Tracks what the user of one stack is entitled to expect, and checks it."""

import json
from collections import Counter
from collections.abc import Callable
from urllib.parse import quote

from common.compose.names import STACK_LABEL
from common.model.stop_reason import StopReason
from tests.simulation.sequences.invariants import APPLIED, require
from tests.simulation.sequences.project import PATH_VOLUME, Container, Project, parse_environment
from tests.simulation.sequences.target import Target, Violation

RECOVERY_TIME = 150  # seconds in which a site must return without a command
SETTLE_TIME = 60  # seconds for old tasks to stop, and for reports to follow
MAX_REPLICATION_LAG = 20  # seconds of writes that a failover is allowed to lose
CRASH_LOOP_KILLS = 3  # after this many, `status` is right to fail although the site responds
CLUSTER = "/shoal/v1/cluster"
KNOWN_STOP_REASONS = {*StopReason} - {StopReason.UNKNOWN}


def container_of(template: dict) -> Container:
    return parse_environment(template["ContainerSpec"]["Env"])


def role_of(template: dict) -> str:
    return container_of(template).role


class StackChecks:
    def __init__(self, target: Target, stack: str) -> None:
        self._target = target
        self._stack = stack
        self._filters = quote(json.dumps({"label": [f"{STACK_LABEL}={stack}"]}))
        self._row_count = 0
        self._partial_files: set[tuple[str | None, str]] = set()  # the releases of files and site after partial deploys
        self._released_early: set[Container] = set()  # on request, so a rollback is allowed to restore them
        self.web_kills: Counter[Container] = Counter()  # by crashes, and by power cuts of its node
        self.kept_stopped: set[str] = set()  # the stopped roles that no command since could have started
        self.awaits_replacement = False  # a good file replaces the site or the database with a new service
        self.has_worked = False  # a working site was deployed, and has not been removed
        self.stopped: set[str] = set()  # the roles that the user has stopped
        self.migrates_separately = False  # a partial deploy can run one release's migration for another's services
        self.verified: dict[int, Project] = {}  # the revisions that were seen working
        self.stopped_by_older_release: set[str] = set()  # task IDs
        self.deleted_rows: set[str] = set()
        self.rows: dict[str, dict[str, float]] = {}  # the acknowledged rows and their times, by volume

    @property
    def must_serve(self) -> bool:
        return self.has_worked and not self.stopped & {"web", "db"} and not self._is_proxy_stopped()

    def _is_proxy_stopped(self) -> bool:
        if "proxy" not in self.stopped:
            return False
        return any(each.get("Stopped") and each["Spec"]["Name"].endswith("_proxy") for each in self.objects("services"))

    def objects(self, kind: str, query: str = "") -> list[dict]:
        return self._target.get(f"/{kind}?filters={self._filters}{query}")

    def revisions(self) -> list[dict]:
        return (self._target.get(f"{CLUSTER}/stacks/{self._stack}") or {}).get("Revisions", [])

    def enabled_services(self) -> list[str]:
        summary = self._target.get(f"{CLUSTER}/stacks/{self._stack}?summary=1") or {}
        return summary.get("EnabledServices") or []

    def status(self) -> dict:
        return self._target.get(f"{CLUSTER}/status?stack={self._stack}") or {"Services": [], "Problems": []}

    def servers(self) -> list[Container]:
        return [each for each in self._target.containers(self._stack) if each.role != "migrate"]

    def list_needed_volumes(self) -> set[str]:
        """Return the volumes of the services, and of the retained revisions that were seen working."""
        containers = [container_of(each["Spec"]["TaskTemplate"]) for each in self.objects("services")]
        for revision in self.revisions():
            if project := self.verified.get(revision["Number"]):
                containers += project.containers()
        return {f"{self._stack}_{each.volume}" for each in containers if each.volume}

    def eventually(self, condition: Callable[[], object], invariant: str, seconds: float = SETTLE_TIME) -> None:
        deadline = self._target.now() + seconds
        while not condition():
            if self._target.now() >= deadline:
                raise Violation(invariant, self._describe())
            self._target.wait(2)
        APPLIED[invariant] += 1

    def _describe(self) -> str:
        problems = [problem["Text"] for problem in self.status()["Problems"]]
        history = [(each["Number"], each["Status"], each["Message"]) for each in self.revisions()[-2:]]
        return f"{problems}, with {['|'.join(each) for each in self.servers()]}, {history}"

    def check_after_any_step(self) -> None:
        if self.kept_stopped:
            require(self.kept_stopped.isdisjoint(each.role for each in self.servers()), "stays-stopped", self._describe)
        if self.awaits_replacement and self.must_serve:
            self.eventually(self._has_working_replacement, "site-stays-up", RECOVERY_TIME)
        self.awaits_replacement = False
        if self.must_serve:
            self.eventually(self.is_serving, "site-stays-up", RECOVERY_TIME)
        if self.has_worked:
            self.eventually(self._is_status_true, "status-is-true")
        self._check_migration_order()
        self._check_rows()
        self._check_stop_reasons()
        has_files = any(each.volume == PATH_VOLUME for each in self.servers())
        if has_files and (self.must_serve or self.migrates_separately):
            self.eventually(self._has_files_of_running_release, "files-match-release", RECOVERY_TIME)

    def _check_stop_reasons(self) -> None:
        for task in self.objects("tasks"):
            if task["DesiredState"] in ("shutdown", "remove") and task["ID"] not in self.stopped_by_older_release:
                require(task.get("StopReason") in KNOWN_STOP_REASONS, "stop-has-reason", task)

    def _has_working_replacement(self) -> bool:
        services = self.objects("services", "&status=true")
        return all(
            each["Health"]["State"] == "well"
            for each in services
            if role_of(each["Spec"]["TaskTemplate"]) in ("web", "db")
        )

    def running_tasks(self) -> list[dict]:
        tasks = self.objects("tasks")
        return [task for task in tasks if task["Status"]["State"] in ("starting", "running")]

    def record_web_kill(self, node_id: str = "") -> None:
        """Count a kill for the site's versions that run on the node, or anywhere."""
        tasks = (task for task in self.running_tasks() if node_id in ("", task["NodeID"]))
        self.web_kills.update({container_of(task["Spec"]) for task in tasks if role_of(task["Spec"]) == "web"})

    def is_settled(self) -> bool:
        """Return whether every service works, and none is stopped or being updated."""
        services = self.objects("services", "&status=true")
        is_idle = all(
            each["Health"]["State"] == "well" and not each.get("Stopped") and not each.get("Trial") for each in services
        )
        return self.must_serve and is_idle and not any(each.is_broken for each in self._target.containers(self._stack))

    def _check_migration_order(self) -> None:
        started = self._target.take_started(self._stack)
        if not started:
            return
        early = [each for each in started if each.schema]
        if self.migrates_separately:
            self._released_early.update(early)
        require(self._released_early.issuperset(early), "migration-comes-first", early)

    def _has_files_of_running_release(self) -> bool:
        release = self._target.read_project_file(self._stack)
        sites = [each for each in self.servers() if each.role == "web" and each.volume == PATH_VOLUME]
        pairs = {(release, each.release) for each in sites}
        if self.migrates_separately:
            self._partial_files |= pairs
        if pairs & self._partial_files:
            return True  # an exact rollback restores this too
        return release is None or not sites or any(each.release.startswith(f"{release}.") for each in sites)

    def is_serving(self) -> bool:
        working = {each.role for each in self.servers() if not each.is_broken}
        return working >= {"web", "db"} and self._responds()

    def _responds(self) -> bool:
        return any(map(self._target.responds, Project(self._stack).hostnames.values()))

    def _is_status_true(self) -> bool:
        if any(each.is_broken for each in self.servers() if each.role == "web"):
            return True  # it may respond between its failures
        names = ("_proxy",) if self._is_proxy_stopped() else ("_web", "_app")
        states = {each["State"] for each in self.status()["Services"] if each["Name"].endswith(names)}
        untrue = {"failing", "stopped"} if self._responds() else {"running"}
        versions = (each._replace(image="", secret="", config="") for each in self.servers())
        if any(self.web_kills[each] >= CRASH_LOOP_KILLS for each in versions):
            untrue.discard("failing")
        return not states & untrue

    def _check_rows(self) -> None:
        self._row_count += 1
        row = f"{self._stack}{self._row_count}"
        if not (found := self._target.insert_row(self._stack, row)):
            return
        volume, rows = found
        expected = self.rows.setdefault(volume, {})
        require(expected.keys() <= rows, "data-is-kept", lambda: f"{volume} lacks {expected.keys() - rows}")
        foreign = {name for name in rows if not name.startswith(self._stack)}
        foreign |= rows & {name for other, names in self.rows.items() if other != volume for name in names}
        require(not foreign, "data-is-not-swapped", foreign)
        if self.deleted_rows:
            require(rows.isdisjoint(self.deleted_rows), "deleted-data-stays-deleted", rows)
        expected[row] = self._target.now()

    def allow_replication_lag(self) -> None:
        limit = self._target.now() - MAX_REPLICATION_LAG
        for volume, rows in self.rows.items():
            self.rows[volume] = {row: at for row, at in rows.items() if at < limit}

    def check_deployed(self, project: Project, invariant: str) -> None:
        """Check that exactly `project` runs, and that the history says so."""

        def matches() -> bool:
            if Counter(self.servers()) != project.containers():
                return False
            return all(self._target.responds(address) == is_open for address, is_open in project.addresses().items())

        def is_recorded() -> bool:
            (deploy,) = self.status()["Deploys"]
            self.verified[deploy["Revision"]] = project
            return deploy["Status"] == "succeeded"

        self.eventually(matches, invariant)
        self.eventually(is_recorded, "history-is-true")
        self.has_worked = True
        self.stopped.clear()
        self._check_migration_order()
        self.migrates_separately = False

    def check_withdrawn(self) -> None:
        """Check that a broken site or database no longer runs. A new worker has no version to return to."""

        def is_withdrawn() -> bool:
            return not any(each.is_broken for each in self.servers() if each.role != "worker")

        if self.must_serve:
            self.eventually(is_withdrawn, "bad-release-is-withdrawn", RECOVERY_TIME)

    def check_removed(self) -> None:
        def is_removed() -> bool:
            kinds = ("services", "secrets", "configs", "networks")
            return not self._target.containers(self._stack) and not any(map(self.objects, kinds))

        self.eventually(is_removed, "down-leaves-nothing")
        self.has_worked = False
        self.stopped.clear()
        self.verified.clear()
        self.web_kills.clear()
