"""Runs a sequence of steps, and shrinks one that fails."""

from collections.abc import Callable, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.simulation.sequences.checks import require
from tests.simulation.sequences.project import STACKS
from tests.simulation.sequences.target import Target, Violation
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import virtual_cluster

FAILOVER_RISK_TIME = 20  # seconds without power after which a volume may fail over before its node has booted


class SequenceRunner:
    """Performs the steps that concern the whole cluster, and passes the others to the user of the selected stack."""

    def __init__(self, target: Target, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._log = log
        self._users = [StackUser(target, stack, directory / stack, log) for stack in STACKS]  # the first is selected
        self._drained = ""
        self._may_stop_first: set[str] = set()  # the stacks whose site has had a volume or another name
        self._site_names: dict[str, str] = {}

    def run_step(self, step: str) -> None:
        self._log(step)
        name, *arguments = step.split()
        method = f"do_{name.replace('-', '_')}"
        action = getattr(self, method, None) or getattr(self._users[0], method)
        if name in ("edit", "switch"):
            action(*arguments)
            return

        self._track_update_order()
        downtimes = {user: self._target.downtime(user.file.stack) for user in self._users if user.checks.must_serve}
        action(*arguments)
        for user in self._users:
            user.checks.check_after_any_step()
        if name not in ("crash", "reboot"):
            for user, before in downtimes.items():
                self._check_no_downtime(user, before)

    def _track_update_order(self) -> None:
        file = self._users[0].file
        if file.uploads != "none" or self._site_names.setdefault(file.stack, file.web) != file.web:
            self._may_stop_first.add(file.stack)

    def _check_no_downtime(self, user: StackUser, before: float | None) -> None:
        if before is not None and user.checks.must_serve and user.file.stack not in self._may_stop_first:
            seconds = self._target.downtime(user.file.stack) - before
            require(not seconds, "no-downtime", f"{seconds:.1f} seconds")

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
        for user in self._users:
            user.checks.web_kills += 1
            if float(seconds) > FAILOVER_RISK_TIME:
                user.checks.allow_replication_lag()
        self._target.reboot(self._target.nodes[int(number)], float(seconds))


def run_steps(steps: Sequence[str], cluster=virtual_cluster, log: Callable[[str], None] = lambda text: None) -> None:
    """Run the steps on a new cluster. Raises Violation."""
    with TemporaryDirectory(dir="/dev/shm") as directory, cluster() as target:
        runner = SequenceRunner(target, Path(directory), log)
        for step in steps:
            runner.run_step(step)


def shrink_steps(steps: list[str], invariant: str) -> list[str]:
    """Return a sublist that still violates the invariant in virtual time."""
    size = max(len(steps) // 3, 1)
    while size:
        for start in reversed(range(0, len(steps), size)):
            candidate = steps[:start] + steps[start + size :]
            try:
                run_steps(candidate)
            except Violation as violation:
                if violation.invariant == invariant:
                    steps = candidate
        size //= 2
    return steps
