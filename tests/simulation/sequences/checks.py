"""Tracks what the user of one stack is entitled to expect, and checks it."""

import json
from collections import Counter
from collections.abc import Callable
from urllib.parse import quote

from common.compose.names import STACK_LABEL
from tests.simulation.sequences.project import PATH_VOLUME, Container, Project
from tests.simulation.sequences.target import Target, Violation

RECOVERY_TIME = 150  # seconds in which a site must return without a command
SETTLE_TIME = 60  # seconds for old tasks to stop, and for reports to follow
MAX_REPLICATION_LAG = 20  # seconds of writes that a failover is allowed to lose
CRASH_LOOP_KILLS = 3  # after this many, `status` is right to fail although the site responds
CLUSTER = "/shoal/v1/cluster"


def require(condition: object, invariant: str, detail: object) -> None:
    if not condition:
        raise Violation(invariant, detail() if callable(detail) else detail)


def role_of(template: dict) -> str:
    return template["ContainerSpec"]["Env"][0].split("|")[1]


class StackChecks:
    def __init__(self, target: Target, stack: str) -> None:
        self._target = target
        self._stack = stack
        self._filters = quote(json.dumps({"label": [f"{STACK_LABEL}={stack}"]}))
        self._row_count = 0
        self._partial_files: set[tuple[str | None, str]] = set()  # the releases of files and site after partial deploys
        self._released_early: set[Container] = set()  # on request, so a rollback is allowed to restore them
        self.web_kills = 0  # by crashes and power cuts
        self.has_worked = False  # a working site was deployed, and has not been removed
        self.stopped: set[str] = set()  # the roles that the user has stopped
        self.migrates_separately = False  # a partial deploy can run one release's migration for another's services
        self.verified: dict[int, Project] = {}  # the revisions that were seen working
        self.rows: dict[str, dict[str, float]] = {}  # the acknowledged rows and their times, by volume

    @property
    def must_serve(self) -> bool:
        return self.has_worked and not self.stopped & {"web", "db"}

    def objects(self, kind: str) -> list[dict]:
        return self._target.get(f"/{kind}?filters={self._filters}")

    def revisions(self) -> list[dict]:
        return (self._target.get(f"{CLUSTER}/stacks/{self._stack}") or {}).get("Revisions", [])

    def status(self) -> dict:
        return self._target.get(f"{CLUSTER}/status?stack={self._stack}") or {"Services": [], "Problems": []}

    def servers(self) -> list[Container]:
        return [each for each in self._target.containers(self._stack) if each.role != "migrate"]

    def eventually(self, condition: Callable[[], object], invariant: str, seconds: float = SETTLE_TIME) -> None:
        deadline = self._target.now() + seconds
        while not condition():
            require(self._target.now() < deadline, invariant, self._describe)
            self._target.wait(2)

    def _describe(self) -> str:
        problems = [problem["Text"] for problem in self.status()["Problems"]]
        history = [(each["Number"], each["Status"], each["Message"]) for each in self.revisions()[-2:]]
        return f"{problems}, with {['|'.join(each) for each in self.servers()]}, {history}"

    def check_after_any_step(self) -> None:
        if self.must_serve:
            self.eventually(self.is_serving, "site-stays-up", RECOVERY_TIME)
        if self.has_worked:
            self.eventually(self._is_status_true, "status-is-true")
        self._check_migration_order()
        self._check_rows()
        if self.must_serve or self.migrates_separately:
            self.eventually(self._has_files_of_running_release, "files-match-release", RECOVERY_TIME)

    def _check_migration_order(self) -> None:
        early = [each for each in self._target.take_started(self._stack) if each.schema]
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
        states = {each["State"] for each in self.status()["Services"] if each["Name"].endswith(("_web", "_app"))}
        untrue = {"failing", "stopped"} if self._responds() else {"running"}
        if self.web_kills >= CRASH_LOOP_KILLS:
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
