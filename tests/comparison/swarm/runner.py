"""Performs Swarm steps. Commands detach, and the runner waits for their effect, because Docker's client waits 5 more seconds."""

from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from itertools import product

from examples.lab.processes import load_factor
from manager.loops.tasks.restart_backoff import MAX_BACKOFF
from tests.comparison.command import Command
from tests.comparison.generate import SERVICES
from tests.comparison.history import NodeHistory
from tests.comparison.mismatches import Check
from tests.comparison.runner import BrokenOracleError, MismatchError, SequenceRunner
from tests.comparison.swarm.generate import IMAGES
from tests.comparison.swarm.registry import CREDENTIALS, PORTS, create_local_archive, expand_image, registry_address
from tests.comparison.swarm.stack import RESTART_DELAY, STACK_FILE, Stack
from tests.comparison.swarm.targets import SwarmTarget
from tests.comparison.targets import Observation, Result, Target
from tests.harness.wait import until

CONVERGENCE_TIMEOUT = 10  # seconds, on an idle machine
_VERSION_CONFLICT = "update out of sequence"
_CREATE_FLAGS = (
    "--network=host",
    f"--restart-delay={RESTART_DELAY}",
    "--update-parallelism=0",
    "--rollback-parallelism=0",
)


class SwarmRunner(SequenceRunner):
    project_type = Stack
    project_names = ("shop", "blog")

    def set_up(self) -> None:
        super().set_up()
        self._is_logged_in = False
        for service, registry in product(SERVICES, PORTS):
            self._push(service, f"{registry}:prod")

    def _compare(self, target: Target, node: NodeHistory) -> None:
        if "--with-registry-auth" in node.command.flags:
            node.logged_out.update(service for service in node.command.selected if not self._has_login_for(service))
        super()._compare(target, node)

    def _has_login_for(self, service: str) -> bool:
        return self._is_logged_in and self._expected.images.get(service, "").startswith(registry_address("private"))

    def _perform(self, step: str) -> None:
        super()._perform(step)
        self._step_end = datetime.now(UTC)

    def do_push(self, service: str, image: str) -> None:
        self._counts["step: push"] += 1
        self._push(service, image)

    def _push(self, service: str, image: str) -> None:
        registry, tag = image.split(":")
        name = self._full_name(service)
        for target in self._targets:
            target.registries[registry].push(name, tag, f"{registry} {name} of step {self._step_number}")

    def do_untag(self, service: str, image: str) -> None:
        self._counts["step: untag"] += 1
        registry, tag = image.split(":")
        for target in self._targets:
            target.registries[registry].untag(self._full_name(service), tag)

    def do_load(self, service: str, image: str) -> None:
        name = self._full_name(service)
        archive = create_local_archive(expand_image(image, name), f"loaded {name} of step {self._step_number}")
        for target in self._targets:
            (target.checkouts / self._projects[0].name / "image.tar").write_bytes(archive)
        self._run_docker("load", "--input", "image.tar")

    def do_pull(self, service: str, image: str) -> None:
        self._run_docker("pull", expand_image(image, self._full_name(service)))

    def do_login(self) -> None:
        self._is_logged_in = True
        user, password = CREDENTIALS
        self._run_docker("login", "--username", user, "--password", password, registry_address("private"))

    def do_logout(self) -> None:
        self._is_logged_in = False
        self._run_docker("logout", registry_address("private"))

    def do_kill(self, service: str) -> None:
        self._counts["step: kill"] += 1
        for target in self._targets:
            target.kill_containers(self._full_name(service))

    def do_stack(self, verb: str, *flags: str) -> None:
        if verb == "deploy":
            flags += ("--compose-file", STACK_FILE)
        self._run_docker(
            f"stack {verb}", "--detach", *flags, self._projects[0].name, services=self._projects[0].services
        )

    def do_service(self, verb: str, service: str, *words: str) -> None:
        name = self._full_name(service)
        arguments = [expand_image(word, name) if word in IMAGES else word for word in words]
        if verb == "create":
            arguments = ["--name", name, *_CREATE_FLAGS, *arguments]
        elif verb == "scale":
            arguments = [f"{name}={words[0]}"]
        else:
            arguments.append(name)

        if verb != "rm":
            arguments.insert(0, "--detach")
        self._run_docker(f"service {verb}", *arguments, services=[service])

    def _full_name(self, service: str) -> str:
        return f"{self._projects[0].name}_{service}"

    def _run_docker(self, verb: str, *arguments: str, services: Iterable[str] = ()) -> None:
        self._counts[f"step: {verb}"] += 1
        with ThreadPoolExecutor() as pool:
            expected, *results = pool.map(partial(self._run_command, [*verb.split(), *arguments]), self._targets)
        if _VERSION_CONFLICT in expected.output:
            raise BrokenOracleError("Swarm updated a service during a command")
        if expected.code and all("failed to create service" in each.output for each in (expected, *results)):
            raise BrokenOracleError("a deploy failed after updating a random part of the stack")

        command = Command(self._projects[0].name, verb, set(arguments), selected=set(map(self._full_name, services)))
        for node, result in zip(self._nodes.values(), results, strict=True):
            node.begin_step(command, expected, result)

    def _run_command(self, arguments: Sequence[str], target: Target) -> Result:
        """Swarm's own status updates can make a command fail. Only one that changes a single service is safe to repeat."""
        result = super()._run_command(arguments, target)
        if target is self._docker and arguments[0] == "service" and _VERSION_CONFLICT in result.output:
            return super()._run_command(arguments, target)
        return result

    def _wait_for_observation(self, target: SwarmTarget) -> Observation:
        # A node's restart backoff can delay its next attempt for minutes, so only Docker must have failed again.
        since = self._step_end if target is self._docker else datetime.fromtimestamp(0, UTC)
        observe = partial(target.observe_after, self._prefix, since)
        describe = partial(target.describe_tasks, self._prefix)
        try:
            return until(observe, describe, timeout=CONVERGENCE_TIMEOUT, every=0.5)
        except AssertionError as error:
            self._log(str(error))
            if target is self._docker:
                raise BrokenOracleError("Swarm did not converge") from None
            raise MismatchError(self._nodes[target], [Check("convergence", "converged", str(error))]) from None

    def _settle_timeout(self, node: NodeHistory) -> float:
        if node.now.rejected - node.docker_now.rejected:
            return MAX_BACKOFF.total_seconds() + super()._settle_timeout(node)
        return load_factor()  # the node has converged already

    def _list_checks(self, node: NodeHistory) -> list[Check]:
        checks = [check for check in super()._list_checks(node) if not _depends_on_task_history(check, node)]
        for service in sorted(node.docker_now.services & node.now.services):
            checks.append(Check("image in spec", node.docker_now.images[service], node.now.images[service], service))
            checks.append(Check("kept tasks", *node.count_kept_tasks(service), service))
        return checks


def _depends_on_task_history(check: Check, node: NodeHistory) -> bool:
    """Both engines delete a stopped task's anonymous volumes whenever they prune its slot's history."""
    return check.aspect == "stored data" and node.tokens[check.token].is_anonymous
