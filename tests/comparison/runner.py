"""Performs the steps of a sequence on all targets, and compares each node with Docker after every step."""

import os
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial

from examples.lab.processes import load_factor
from tests.comparison.command import Command, parse_command, split_service_name
from tests.comparison.coverage import STOPPING_VERBS
from tests.comparison.differences import DIFFERENCES_BY_NAME, find_difference
from tests.comparison.history import NodeHistory, Token
from tests.comparison.mismatches import Check, compare_observations, compare_results
from tests.comparison.ports import find_port_holders, find_rejected_ports
from tests.comparison.project import DATA_PATHS, PASSWORD, RESTORE_FILE, SECOND_FILE, Project
from tests.comparison.promises import check_promises
from tests.comparison.redeploys import Redeploy, plan_apply, plan_rollback, prepare_compose_commands
from tests.comparison.targets import Observation, Result, Target
from tests.harness.shrink import shrink
from tests.harness.wait import until
from worker.agent.volumes.volume_removal import RETRY_DELAY

# Nodes delete anonymous volumes after the command has returned. There is no event to wait for if they rightly delete nothing.
DELETION_WINDOW = 2 * RETRY_DELAY
DEVELOPMENT_STEPS = ("edit share", "edit bridge", "edit internal", "halt", "development")  # other nodes leave
RESTART_WINDOW = 2  # seconds in which a node would replace a stopped container
SETTLE_TIMEOUT = 5  # seconds for a node to finish in the background, on an idle machine
ORACLE_FAILURES = {
    "Docker lost a network": "network [0-9a-f]{64} not found",  # Compose removed that of a stopped container
    "Docker lost a namespace": "No such container: [0-9a-f]{64}",  # Compose recreated only its owner
    "Docker cannot stop a container that failed to restart": "cannot stop container: .* is not running",
    "Compose left a network half recreated": "is not connected to the network",
    "Compose is too old for the step": "unknown (flag|docker command):",
}


class BrokenOracleError(Exception):
    """Docker has failed in a way that Shoal need not match, so the sequence ends."""


class PortClashError(Exception):
    """The step has matched, but the sequence ends, because Compose has deployed a random part of the project."""


class MismatchError(Exception):
    def __init__(self, node: NodeHistory, checks: list[Check]) -> None:
        self.kind = f"{node.name}: {checks[0].aspect}"
        lines = [f"the {node.name} node differs", *map(str, checks)]
        lines += [f"docker| {line}" for line in node.docker_result.output.splitlines()]
        lines += [f"shoal | {line}" for line in node.result.output.splitlines()]
        super().__init__("\n  ".join(lines))


@dataclass
class Outcome:
    performed: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    error: MismatchError | None = None

    def describe_failure(self) -> str:
        return f"{self.error}\n  --replay '{'; '.join(self.performed)}'"


class SequenceRunner:
    """A step's first word selects a `do_` method."""

    project_type = Project
    project_names = ("shop", "shop_test")  # one is a prefix of the other

    def __init__(self, targets: Sequence[Target], counts: Counter[str], log: Callable[[str], None]) -> None:
        self._all_targets = targets
        self._targets = targets
        self._docker = targets[0]
        self._nodes = {target: NodeHistory(target.name) for target in targets[1:]}
        self._counts = counts
        self._log = log
        self._prefix = f"s{os.urandom(3).hex()}"
        self._projects = [self.project_type(self._prefix, name) for name in self.project_names]  # the first is selected
        self._stacks: set[str] = set()
        self._passwords: dict[str, str] = {}  # by stack
        self._expected = Observation()
        self._volumes = {target: {f"{self._prefix}-external"} for target in targets}
        self._step_number = 0

    def set_up(self) -> None:
        for target in self._targets:
            target.engine.call_api("/volumes/create", "POST", body={"Name": f"{self._prefix}-external"})
        for project in self._projects:
            self._check_out(project, {})

    def clean_up(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda target: target.clean_up(self._prefix, self._volumes[target]), self._all_targets))

    def run_step(self, step: str) -> None:
        self._log(step)
        self._step_number += 1
        if step.startswith(DEVELOPMENT_STEPS):
            self._keep_nodes(is_development=True)
        for node in self._nodes.values():
            node.begin_step(Command(), Result(), Result())
        self._perform(step)

        with ThreadPoolExecutor() as pool:
            self._expected, *observations = pool.map(self._observe, self._targets)
        for (target, node), observation in zip(self._nodes.items(), observations, strict=True):
            node.now = observation
            self._compare(target, node)
            if stack := node.command.project:
                self._record_revision(target, node, stack)
        if any(map(_has_port_clash, self._nodes.values())):
            raise PortClashError

    def _record_revision(self, target: Target, node: NodeHistory, stack: str) -> None:
        if not node.is_swarm:
            node.record_revision(target.fetch_revision(stack), self._passwords.get(stack, ""))

    def _keep_nodes(self, *, is_development: bool) -> None:
        self._nodes = {target: node for target, node in self._nodes.items() if node.is_development == is_development}
        self._targets = [self._docker, *self._nodes]

    def _perform(self, step: str) -> None:
        name, *arguments = step.split()
        getattr(self, f"do_{name}")(*arguments)

    def do_servers(self) -> None:
        """Continue without the development node, which other sequences cover."""
        self._keep_nodes(is_development=False)

    def do_development(self) -> None:
        """Do nothing, except that other nodes leave the sequence."""

    def do_switch(self) -> None:
        self._counts["step: switch"] += 1
        self._projects.reverse()

    def do_edit(self, name: str, *arguments: str) -> None:
        self._counts[f"step: edit {name}"] += 1
        if name == "bridge":
            for target in self._targets:
                target.ensure_network(f"{self._prefix}-outside")
        project = self._projects[0]
        before = project.render()
        project.edit(name, *arguments)
        self._check_out(project, before)

    def _check_out(self, project: Project, before: dict[str, str]) -> None:
        files = project.render()
        for target in self._targets:
            directory = target.checkouts / project.name
            for name in before.keys() - files.keys():
                (directory / name).unlink()
            for name, content in files.items() - before.items():
                (directory / name).parent.mkdir(parents=True, exist_ok=True)
                (directory / name).write_text(content)

    def do_halt(self, service: str, undo: str = "") -> None:
        """Run `docker stop` on the service's containers, and then the command `undo`: start or restart."""
        self._counts["step: halt"] += 1
        name = f"{self._projects[0].name}_{service}"
        stopped = {target: target.stop_containers(name) for target in self._targets}
        time.sleep(RESTART_WINDOW)

        # Unlike Docker, a node would wait for a stopped dependency.
        if undo and all(stopped.values()) and all(node.now.runs_dependencies(name) for node in self._nodes.values()):
            self._counts[f"step: docker {undo}"] += 1
            for target, ids in stopped.items():
                result = target.engine.docker_result(undo, *ids)
                if result.returncode and target is self._docker:
                    raise BrokenOracleError("Docker cannot start a stopped container")
                self._log(f"  {target.name:11}| exit code {result.returncode} {result.stderr.strip()}")

    def do_write(self) -> None:
        """Write a new token to each data mount of each service's first container."""
        self._counts["step: write"] += 1
        for service, [container, *_] in self._expected.running.items():
            for path in (container.volumes.keys() & DATA_PATHS) - container.read_only_paths:
                if container.has_volumes_from and container.describe_source(path) == "anonymous":
                    continue  # a token belongs to the service that owns its volume
                name = f"{service}.{path[1:]}.{self._step_number}"
                (container.root / path[1:] / name).write_text(name)
                for node in self._nodes.values():
                    _write_token(node, name, Token(service, path, container.describe_source(path)))

    def do_prune(self, *flags: str) -> None:
        """Run `volume prune`, optionally with -a."""
        has_freed_volume = any(map(self._is_used_only_on_docker, self._expected.volume_users))
        if (flags and has_freed_volume) or any(node.has_released_data() for node in self._nodes.values()):
            self._counts[" ".join(["skipped: prune", *flags])] += 1
            return

        self._counts[" ".join(["step: prune", *flags])] += 1
        for target in self._targets:
            target.prune_volumes(self._stacks, self._volumes[target], includes_named=bool(flags))
        for node in self._nodes.values():
            node.begin_step(Command(verb="prune", flags=set(flags)), Result(), Result())

    def do_volume(self, verb: str, key: str) -> None:
        """Run `volume rm -f` on one of the project's named volumes."""
        assert verb == "rm"
        project = self._projects[0]
        volume = project.resolve_volume(key, project.name)
        if self._is_used_only_on_docker(volume):
            self._counts["skipped: volume rm"] += 1
            return

        self._counts["step: volume rm"] += 1
        expected, *results = (
            Result(each.engine.status(f"/volumes/{volume}?force=1", "DELETE")) for each in self._targets
        )
        for node, result in zip(self._nodes.values(), results, strict=True):
            node.begin_step(Command(verb="volume rm", volumes={volume}), expected, result)

    def _is_used_only_on_docker(self, volume: str) -> bool:
        """Return whether an accepted difference has freed the volume on a node. Deleting it there is what the user asks for."""
        users = self._expected.volume_users.get(volume) if volume else None
        return bool(users) and any(users <= node.list_differing_services() for node in self._nodes.values())

    def do_compose(self, *words: str) -> None:
        """Run a command, in which @ stands for the project's default name."""
        project = self._projects[0]
        files = {project.file_names[word] for word in words if word in project.file_names}
        if not files <= project.list_compose_files().keys():
            self._counts["skipped: compose with a deleted file"] += 1
            return

        arguments = [project.file_names.get(word, word).replace("@", project.name) for word in words]
        command = parse_command(project, arguments)
        self._stacks.add(command.project)
        self._counts.update(f"option: {word}" for word in words if word in ("-p", SECOND_FILE, RESTORE_FILE))
        self._counts["option: a project with an include"] += bool(project.included)
        self._counts[f"step: compose {command.describe_kind()}"] += 1
        with ThreadPoolExecutor() as pool:
            expected, *results = pool.map(partial(self._run_command, arguments, stack=command.project), self._targets)
        for cause, pattern in ORACLE_FAILURES.items():
            if expected.code and re.search(pattern, expected.output):
                raise BrokenOracleError(cause)
        if "--remove-orphans" in command.flags and expected.code and "has active endpoints" in expected.output:
            raise BrokenOracleError("Compose removed a network before its orphans")
        if expected.code and "has active endpoints" in expected.output and self._runs_removed_service(command):
            raise BrokenOracleError("a service that only Docker still runs kept Compose from recreating a network")
        if expected.code and "has active endpoints" in expected.output and self._kills_pid_sharer(command):
            raise BrokenOracleError("Compose removed a network while a container was dying with its PID namespace")
        if find_rejected_ports(expected) and not find_port_holders(self._expected, expected) - command.selected:
            raise BrokenOracleError("Compose moved a port between services in the wrong order")
        for node, result in zip(self._nodes.values(), results, strict=True):
            node.begin_step(command, expected, result)
        if "-v" in command.flags:
            time.sleep(DELETION_WINDOW)

    def do_apply(self) -> None:
        """Store a new password, and apply it to the services that use it."""
        stack = self._projects[0].name
        password = f"-password{self._step_number}"
        plan = self._agree_on_plan("apply", lambda node: plan_apply(node, stack, password))
        if plan is None:
            return

        arguments = ["env", "set", "-p", stack, f"{PASSWORD}={password}"]
        if plan.deploys:
            arguments.append("--apply")
        self._redeploy("apply", plan, lambda _: arguments)

    def do_rollback(self, distance: str = "1") -> None:
        """Return to the revision that is `distance` before the current one."""
        stack = self._projects[0].name
        password = self._passwords.get(stack, "")
        plan = self._agree_on_plan("rollback", lambda node: plan_rollback(node, stack, int(distance), password))
        if plan is None:
            return

        def list_arguments(node: NodeHistory) -> list[str]:
            return ["rollback", f"--to={node.revisions[stack][-1 - int(distance)].number}", stack]

        self._redeploy("rollback", plan, list_arguments)

    def _agree_on_plan(self, verb: str, create_plan: Callable[[NodeHistory], Redeploy | None]) -> Redeploy | None:
        """Return the plan if all nodes have the same, because Docker can follow only one."""
        plans = []
        for node in self._nodes.values():
            node.begin_step(Command(self._projects[0].name), Result(), Result())
            plans.append(create_plan(node))

        if plans[0] is None or plans.count(plans[0]) < len(plans):
            self._counts[f"skipped: {verb}"] += 1
            return None
        self._counts[f"step: {verb}"] += 1
        self._counts[f"services of {verb}"] += len(plans[0].deploys)
        return plans[0]

    def _redeploy(self, verb: str, plan: Redeploy, list_arguments: Callable[[NodeHistory], list[str]]) -> None:
        stack = self._projects[0].name
        self._stacks.add(stack)
        self._passwords[stack] = plan.password
        with ThreadPoolExecutor() as pool:
            results = [pool.submit(self._run_command, list_arguments(node), each) for each, node in self._nodes.items()]
            for arguments in prepare_compose_commands(plan, stack, self._docker.checkouts / f"{stack}-earlier"):
                if self._run_command(arguments, self._docker, stack).code:
                    raise BrokenOracleError("Compose cannot repeat an earlier deploy")

        services = set(plan.deploys)
        command = Command(stack, verb, defined=services, selected=services, active=plan.enabled, deploys=plan.deploys)
        for node, result in zip(self._nodes.values(), results, strict=True):
            node.begin_step(command, Result(), result.result())
            node.records |= deepcopy(plan.records)

    def _runs_removed_service(self, command: Command) -> bool:
        """Return whether Docker runs a service of the project that an accepted difference has removed from a node."""
        running = set(filter(command.is_in_project, self._expected.running))
        return any(running - node.before.services for node in self._nodes.values())

    def _kills_pid_sharer(self, command: Command) -> bool:
        """Return whether `down` names the owner of a PID namespace that another service shares."""
        states = (node.before for node in self._nodes.values())
        owners = (state.namespace_owners[sharer] for state in states for sharer in state.pid_sharers)
        return command.verb == "down" and any(names & command.named for names in owners)

    def _run_command(self, arguments: Sequence[str], target: Target, stack: str = "") -> Result:
        """Compose gets the stored variables of `stack` from its shell."""
        has_password = target is self._docker and self._passwords.get(stack)
        variables = {PASSWORD: self._passwords[stack]} if has_password else {}
        result = target.run(self._projects[0].name, arguments, variables)
        if result.code and "--yes" in result.output:
            refusal = result.output
            result = target.run(self._projects[0].name, [*arguments, "--yes"])
            result.refusal = refusal
        for line in [*result.output.splitlines(), f"exit code {result.code}"]:
            self._log(f"  {target.name:11}| {line}")
        return result

    def _wait_for_observation(self, target: Target) -> Observation:
        return until(lambda: target.observe(self._prefix), f"{target.name} can be observed", every=0.2)

    def _observe(self, target: Target) -> Observation:
        observation = self._wait_for_observation(target)
        self._volumes[target].update(filter(None, observation.volume_users))
        return observation

    def _compare(self, target: Target, node: NodeHistory) -> None:
        start = time.monotonic()
        node.docker_now = self._expected
        while True:
            checks = self._list_checks(node)
            mismatches = {check: find_difference(check, node) for check in checks if check.docker != check.shoal}
            unexplained = [check for check, difference in mismatches.items() if not difference]
            if not unexplained:
                break
            elapsed = time.monotonic() - start
            if elapsed > self._settle_timeout(node):
                raise MismatchError(node, unexplained)
            time.sleep(max(0.2, elapsed / 2))
            node.now = self._observe(target)

        self._counts.update(f"compared: {check.aspect}" for check in checks)
        self._count_stops(node)
        self._counts.update({f"accepted: {name}" for check, name in mismatches.items() if check not in node.accepted})
        node.diverged |= {
            check.service: name
            for check, name in mismatches.items()
            if check.service and DIFFERENCES_BY_NAME[name].diverges
        }
        if "network_in_use_is_kept" in mismatches.values():
            node.diverged |= dict.fromkeys(_find_disconnected_services(node), "network_in_use_is_kept")
        node.end_step(mismatches)

    def _count_stops(self, node: NodeHistory) -> None:
        """Count how often the limit on stops has mattered."""
        command = node.command
        if node.is_swarm or command.verb not in ("up", *STOPPING_VERBS):
            return

        for service in filter(command.is_in_project, node.before.running.keys() & node.docker_now.running.keys()):
            if node.has_stopped(service):
                self._counts["limit: stopped an orphan or inactive service"] += 1
            elif not node.is_covered(service) and not command.named:
                is_shared = not command.files.isdisjoint(node.records[service].declaring)
                kind = "that was deleted from only one of its files" if is_shared else "of another file"
                self._counts[f"limit: kept a service {kind}"] += 1

    def _settle_timeout(self, node: NodeHistory) -> float:
        return SETTLE_TIMEOUT * load_factor()

    def _list_checks(self, node: NodeHistory) -> list[Check]:
        checks = list(compare_observations(node.docker_now, node.now))
        if node.command.verb:
            checks += compare_results(node.docker_result, node.result, min(node.command.named, default=""))
        if _has_port_clash(node):
            return [check for check in checks if check.aspect in ("exit code", "state")]

        if not node.is_swarm:
            checks += check_promises(node)
        return [check for check in checks if not check.token or check.token in node.tokens]


def _find_disconnected_services(node: NodeHistory) -> set[str]:
    """Return those that Compose has stopped for a network that it then failed to recreate. That shows only when they start."""
    if not node.docker_result.code:
        return set()
    stopped = node.docker_now.services - node.docker_now.running.keys()
    containers = {service: "-".join(split_service_name(service)) for service in stopped}
    return {service for service in stopped if f"{containers[service]}-1 Stopping" in node.docker_result.output}


def _has_port_clash(node: NodeHistory) -> bool:
    return bool(find_rejected_ports(node.docker_result) or find_rejected_ports(node.result))


def _write_token(node: NodeHistory, name: str, token: Token) -> None:
    """Repeat a write on a node, unless an accepted difference has given the service another mount there."""
    for container in node.before.running.get(token.service, ())[:1]:
        if container.describe_source(token.path) == token.source and token.path not in container.read_only_paths:
            (container.root / token.path[1:] / name).write_text(name)
            node.tokens[name] = token


def split_steps(text: str) -> list[str]:
    return [step.strip() for step in text.split(";")]


def run_steps(
    targets: Sequence[Target],
    steps: Sequence[str],
    log: Callable[[str], None] = lambda _: None,
    runner_type: type[SequenceRunner] = SequenceRunner,
) -> Outcome:
    """Run the steps on new projects, up to the first mismatch that is not accepted."""
    outcome = Outcome()
    runner = runner_type(targets, outcome.counts, log)
    runner.set_up()
    try:
        for step in steps:
            outcome.performed.append(step)
            runner.run_step(step)
    except MismatchError as error:
        outcome.error = error
    except PortClashError:
        outcome.counts["sequence ended early: a port was in use"] += 1
    except BrokenOracleError as error:
        outcome.performed.pop()
        outcome.counts[f"sequence ended early: {error}"] += 1
    runner.clean_up()
    return outcome


def shrink_failure(targets: Sequence[Target], outcome: Outcome, runner_type: type[SequenceRunner]) -> Outcome:
    """Return the outcome of a sublist of the steps that fails in the same way."""
    failures = [outcome]

    def still_fails(steps: list[str]) -> bool:
        attempt = run_steps(targets, steps, runner_type=runner_type)
        if attempt.error is None or attempt.error.kind != outcome.error.kind:
            return False
        failures.append(attempt)
        return True

    shrink(outcome.performed, still_fails)
    return failures[-1]
