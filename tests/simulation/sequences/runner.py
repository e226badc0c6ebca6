"""Runs a sequence of steps, and shrinks one that fails."""

import math
from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from common.model import Task, VolumePlacement
from tests.harness.shrink import shrink
from tests.simulation.sequences.build_steps import BuildSteps
from tests.simulation.sequences.checkout_steps import CheckoutSteps
from tests.simulation.sequences.consent import checking_cluster
from tests.simulation.sequences.data_project import DATA_STACK
from tests.simulation.sequences.data_steps import DataSteps
from tests.simulation.sequences.direct_steps import DirectSteps
from tests.simulation.sequences.domain_steps import DOMAIN_STACK, DomainSteps
from tests.simulation.sequences.editor_steps import EditorSteps
from tests.simulation.sequences.follow_steps import FollowSteps
from tests.simulation.sequences.hold_steps import HoldSteps
from tests.simulation.sequences.import_steps import ImportSteps
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.job_steps import JOB_STACK, JobSteps
from tests.simulation.sequences.kept_steps import KeptSteps
from tests.simulation.sequences.listing_steps import LISTING_STACK, ListingSteps
from tests.simulation.sequences.monitor_steps import MONITOR_STACK, MonitorSteps
from tests.simulation.sequences.name_steps import NameSteps
from tests.simulation.sequences.overlap_steps import OverlapSteps
from tests.simulation.sequences.plan_steps import PlanSteps
from tests.simulation.sequences.preview_steps import PreviewSteps
from tests.simulation.sequences.project import STACKS
from tests.simulation.sequences.reference_steps import ReferenceSteps
from tests.simulation.sequences.removal_steps import RemovalSteps
from tests.simulation.sequences.role_steps import RoleSteps
from tests.simulation.sequences.rotation_steps import RotationSteps
from tests.simulation.sequences.schedule_steps import ScheduleSteps
from tests.simulation.sequences.sidecar_steps import SIDECAR_STACK, SidecarSteps
from tests.simulation.sequences.target import Outage, Target, Violation
from tests.simulation.sequences.trigger_steps import TRIGGER_STACK, TriggerSteps
from tests.simulation.sequences.upgrade_steps import UpgradeSteps
from tests.simulation.sequences.upload_steps import UploadSteps
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster
from tests.simulation.sequences.watch_steps import WatchSteps

STEP_GROUPS = (
    DirectSteps,
    PlanSteps,
    CheckoutSteps,
    BuildSteps,
    EditorSteps,
    FollowSteps,
    HoldSteps,
    ImportSteps,
    KeptSteps,
    OverlapSteps,
    ReferenceSteps,
    RemovalSteps,
    RotationSteps,
    ScheduleSteps,
    UpgradeSteps,
    UploadSteps,
    WatchSteps,
)
MAX_OUTAGE = 30  # seconds for a stop-first update, including a move of its volume
MAX_FAULTY_OUTAGE = 80  # the same with a slow start or a rollback
FAILOVER_RISK_TIME = 20  # seconds without power after which a volume may fail over before its node has booted


class SequenceRunner:
    """Performs the steps that concern the whole cluster, and passes the others to the user of the selected stack."""

    def __init__(self, target: Target, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._log = log
        self._users = [StackUser(target, stack, directory / stack, log) for stack in STACKS]  # the first is selected
        self._drained = ""
        self._data_steps = None
        self._job_steps = None
        self._sidecars = None
        self._triggers = None
        self._monitors = None
        self._previews = None
        self._names = None
        self._domain = None
        self._listing = None
        self._roles = None
        if isinstance(target, VirtualCluster):
            self._data_steps = DataSteps(target, directory / DATA_STACK, log)
            self._job_steps = JobSteps(target, directory / JOB_STACK, log)
            self._sidecars = SidecarSteps(target, directory / SIDECAR_STACK, log)
            self._triggers = TriggerSteps(target, directory / TRIGGER_STACK, log)
            self._monitors = MonitorSteps(target, directory / MONITOR_STACK, log)
            self._names = NameSteps(target, directory / "names", log)
            self._domain = DomainSteps(target, directory / DOMAIN_STACK, log)
            self._listing = ListingSteps(target, directory / LISTING_STACK, log)
            self._roles = RoleSteps(target, directory / "roles", log)
            self._previews = PreviewSteps(target, self._users[0], log)

    def run_step(self, step: str) -> None:
        self._log(step)
        name, *arguments = step.split()
        method = f"do_{name.replace('-', '_')}"
        groups = [group(self._target, self._users[0]) for group in STEP_GROUPS]
        [action] = [
            getattr(owner, method)
            for owner in (
                self,
                self._users[0],
                self._data_steps,
                self._job_steps,
                self._sidecars,
                self._triggers,
                self._monitors,
                self._previews,
                self._names,
                self._domain,
                self._listing,
                self._roles,
                *groups,
            )
            if hasattr(owner, method)
        ]
        if name in ("edit", "name-edit", "switch", "clone"):
            action(*arguments)
            return

        serving = [user for user in self._users if user.checks.must_serve]
        self._target.take_outages()
        action(*arguments)
        for user in self._users:
            user.checks.check_after_any_step()
        for steps in (self._previews, self._sidecars, self._triggers, self._monitors, self._domain, self._listing):
            if steps:
                steps.check_after_any_step()
        outages = self._target.take_outages()
        if outages and name not in ("crash", "docker-stop", "reboot", "partition"):
            for user in serving:
                if user.checks.must_serve:
                    _check_outage(outages[user.file.stack], is_shutdown=name.startswith("shutdown"))

    def do_switch(self) -> None:
        self._users.reverse()

    def do_wait(self, seconds: str) -> None:
        self._target.wait(float(seconds))

    def do_drain(self, number: str) -> None:
        if self._drained:
            self._set_availability(self._drained, "active")
        self._drained = self._target.nodes[int(number)]
        self._set_availability(self._drained, "drain")
        self._target.wait(2)

    def _set_availability(self, node: str, availability: str) -> None:
        result = self._users[0].shoal("node", "update", "--availability", availability, node)
        require(result.code == 0, "drain-is-accepted", result.output)

    def do_reboot(self, number: str, seconds: str) -> None:
        self._allow_failover(float(seconds))
        self._target.reboot(self._record_kills(number), float(seconds))

    def do_shutdown(self, number: str, seconds: str) -> None:
        """Reboot cleanly, which must lose no write."""
        self._target.shut_down(self._record_kills(number), float(seconds))

    def _record_kills(self, number: str) -> str:
        """Record that the node's containers will be killed, and return its name."""
        node = self._target.nodes[int(number)]
        for user in self._users:
            user.checks.record_web_kill(self._target.get(f"/nodes/{node}")["ID"])
        return node

    def _allow_failover(self, seconds: float) -> None:
        for user in self._users if seconds > FAILOVER_RISK_TIME else ():
            user.checks.allow_replication_lag()

    # The remaining steps exist only in virtual time.

    def do_clone(self) -> None:
        """Make the users' files and their commits one project, so that each can rename or remove the other's services."""
        self._target.cloned_stacks.update(STACKS)

    def do_shutdown_manager(self, number: str, seconds: str) -> None:
        """Reboot a node cleanly, as if it were the only manager."""
        self._target.world.shut_down_only_manager(self._record_kills(number), float(seconds))

    def do_partition(self, number: str, seconds: str, *preview_step: str) -> None:
        """Isolate a node. A step of preview_steps.py can follow before the node returns."""

        def meanwhile() -> None:
            if preview_step:
                self._previews.perform(*preview_step)

        self._allow_failover(math.inf if preview_step else float(seconds))
        self._target.world.partition(self._target.nodes[int(number)], float(seconds), meanwhile)

    def do_install_older(self) -> None:
        """Let every node report as 0.3.0 did, so that the store fills with that release's tasks."""
        for node in self._target.nodes:
            self._target.world.set_release(node, is_older=True, is_manager=node == self._target.nodes[0])

    def do_upgrade(self) -> None:
        """Hand the store to a new leader as 0.3.0 would have written it, and upgrade the nodes. No working task may restart."""
        world = self._target.world
        before = {user: _running_task_ids(user) for user in self._users if user.checks.is_settled()}
        if self._drained or any(placement.move_target for placement in world.view.all(VolumePlacement)):
            before.clear()  # an earlier command is still moving tasks
        for user in self._users:
            user.checks.stopped_by_older_release |= {task.id for task in world.view.all(Task) if task.stop_reason}
        world.drop_newer_fields()
        self._target.kill_leader()
        for node in self._target.nodes:
            world.set_release(node, is_older=False)
            world.report_network_use(node)
            self._target.wait(5)
        for user, ids in before.items():
            require(_running_task_ids(user) <= ids, "upgrade-restarts-nothing", user.file.stack)

    def do_prune(self) -> None:
        """Prune the networks, and check that the managers would let no node prune a volume of a service or a revision."""
        result = self._users[0].shoal("network", "prune", "--force")
        require(result.code == 0, "prune-succeeds", result.output)
        for user in self._users:
            if needed := user.checks.list_needed_volumes():
                prunable = self._target.find_prunable_volumes(needed)
                require(not prunable, "prune-keeps-needed-data", prunable)

    def do_replace_node(self, number: str) -> None:
        """Drain a node, and unless it keeps data that no service uses, remove it and add an empty one."""
        world = self._target.world
        self.do_drain(number)
        self._target.wait(60)
        if world.view.find(VolumePlacement, "primary", self._drained):
            return
        world.disconnect(self._drained, 20)
        result = self._users[0].shoal("node", "rm", self._drained)
        require(result.code == 0, "drained-node-is-removed", result.output)

        name = f"{self._drained}b"
        world.add_node(name)
        self._target.nodes[int(number)] = name
        self._drained = ""


def _running_task_ids(user: StackUser) -> set[str]:
    return {task["ID"] for task in user.checks.running_tasks()}


def _check_outage(outage: Outage, *, is_shutdown: bool) -> None:
    if outage.longest and not outage.has_fault:
        require(not outage.has_refused, "clients-wait", outage)
    if not outage.may_stop_first:
        require(not outage.longest, "no-downtime", outage)
    elif not is_shutdown:  # a volume without a replica stays on the node
        limit = MAX_FAULTY_OUTAGE if outage.has_fault else MAX_OUTAGE
        require(outage.longest <= limit, "downtime-is-bounded", outage)


def run_steps(steps: Sequence[str], cluster=checking_cluster, log: Callable[[str], None] = lambda text: None) -> None:
    """Run the steps on a new cluster. Raises Violation."""
    with TemporaryDirectory(dir="/dev/shm") as directory, cluster() as target:
        runner = SequenceRunner(target, Path(directory), log)
        for step in steps:
            runner.run_step(step)


def shrink_steps(steps: list[str], invariant: str) -> list[str]:
    """Return a sublist that still violates the invariant in virtual time."""

    def still_fails(candidate: list[str]) -> bool:
        try:
            run_steps(candidate)
        except Violation as violation:
            return violation.invariant == invariant
        return False

    return shrink(steps, still_fails)
