"""Deploys, changes and removes previews of production's checkout. These steps require virtual time.

`who` is "admin", or "token" for the group's deploy user.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import chain, count
from unittest.mock import patch

from common.auth.caller import DAEMON, DEPLOY, Caller
from common.model import Network, Service
from tests.simulation.sequences.builder import BROKEN_DOCKERFILE
from tests.simulation.sequences.desired_state import DesiredState
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.preview_checks import PreviewChecks
from tests.simulation.sequences.preview_nodes import PreviewNodes
from tests.simulation.sequences.preview_project import (
    BRANCH_DOCKERFILE,
    DOMAIN,
    GROUP,
    HARMLESS_VARIANTS,
    LISTABLE,
    PRODUCTION,
    SHARED,
    format_override,
    preview_in,
    preview_name,
)
from tests.simulation.sequences.project import DIRECT_UPDATE, STACKS
from tests.simulation.sequences.target import DURING_BUILD, Disturbance, Result
from tests.simulation.sequences.user import StackUser
from tests.simulation.sequences.virtual import VirtualCluster

CALLERS = {"admin": DAEMON, "token": Caller("ci", DEPLOY, (GROUP,), preview_groups=(GROUP,))}
SHORT_EXPIRY = 60  # seconds
UPDATES = {  # the flags of `service update`, which sends the same request as Docker's client
    "env": f"--env-add={DIRECT_UPDATE}=1",
    "volume": f"--mount-add=source={PRODUCTION}_data,target=/production",
    "host-path": "--mount-add=type=bind,source=/srv,target=/host",
    "network": f"--network-add={PRODUCTION}_default",
    "secret": f"--secret-add={SHARED}",
    "listable": f"--network-add={LISTABLE}",
    "port": "--publish-add=9090:80",
    "memory": "--limit-memory=2g",
    "unlimited": "--limit-memory=0 --limit-cpu=0",
    "replicas": "--replicas=12",
    "node": "--constraint-rm=node.hostname!=node1 --constraint-add=node.hostname==node1",
    "unlabel": "--label-rm=com.docker.stack.namespace --limit-memory=2g",
    "relabel": f"--label-add=com.docker.stack.namespace={PRODUCTION} --limit-memory=2g",
}


class PreviewSteps:
    def __init__(self, target: VirtualCluster, production: StackUser, log: Callable[[str], None]) -> None:
        self._target = target
        self._production = production
        self._log = log
        self._checks = PreviewChecks(target)
        self._values = count()
        self._has_group = False
        self._disturbance: Disturbance | None = None

    def check_after_any_step(self) -> None:
        if self._has_group:
            self._checks.check_after_any_step()

    def _ensure_group(self) -> None:
        if self._has_group:
            return
        self._has_group = True
        self._target.world.observers.append(self._checks.observe)
        self._target.world.node_agents.append(PreviewNodes(self._target.world).reconcile)

        for name, label in ((LISTABLE, "purpose=previews"), (SHARED, "shoal.shared=")):
            self._administer("network", "create", "--driver=overlay", "--label", label, name)
            self._administer("secret", "create", "--label", label, name, "key.txt")
            self._administer("config", "create", "--label", label, name, "app.conf")
        self._administer("preview", "create", GROUP, "--domain", DOMAIN, *chain(*self._checks.group.flags().values()))
        self._administer("env", "set", "-p", GROUP, f"STORED={GROUP}", "KEY=preview-key")

    def do_preview_group(self, field: str, value: str) -> None:
        self._ensure_group()
        checks = self._checks
        was_pruned = checks.group.lists == "no" and not self._target.world.view.find(Network, "name", LISTABLE)
        if was_pruned:
            self._administer("network", "create", "--driver=overlay", LISTABLE)

        checks.group = checks.group._replace(**{field: int(value) if value.isdigit() else value})
        for preview in checks.previews.values():
            preview.groups.append(checks.group)
        self._administer("preview", "create", GROUP, *checks.group.flags()[field])

    def do_preview_up(self, number: str, who: str, variant: str) -> None:
        stack = preview_name(number)
        checks = self._checks
        started_at = self._target.now()
        must_succeed = self._must_succeed(stack, variant)
        result = self._compose(number, who, variant, "up", "--wait", "--wait-timeout=60", "--remove-orphans")

        if must_succeed:
            is_serving = self._target.world.find_entry_tasks(stack) and f"{number}.{DOMAIN}" in result.output
            require(result.code == 0 and is_serving, "good-preview-succeeds", result.output)
        elif variant not in HARMLESS_VARIANTS:
            require(result.code, "bad-preview-fails", result.output)
        if result.code == 0 and stack in checks.previews:
            checks.previews[stack].deployed_at = started_at

    def _must_succeed(self, stack: str, variant: str) -> bool:
        """Return whether this is the first deploy of a working file that the group allows."""
        group = self._checks.group
        previews = self._checks.previews
        file = self._production.file
        if variant not in HARMLESS_VARIANTS or (variant == "listable" and group.lists == "no"):
            return False
        if file.fault != "none" or self._disturbance or self._target.world.powered_off:
            return False
        if len(file.names) + int(file.replicas) > group.tasks:
            return False
        return stack not in previews and len(previews) < group.max

    def do_preview_run(self, number: str, who: str, variant: str) -> None:
        if name := self._production.file.names.get("migrate"):
            self._compose(number, who, variant, "run", "--detach", "--no-deps", name)
            self._target.wait(45)

    def do_preview_build(self, number: str, who: str, variant: str) -> None:
        self._compose(number, who, variant, "build")

    def do_preview_down(self, number: str, who: str, variant: str) -> None:
        """Run `down -v` with a file that may name another stack's objects."""
        self._compose(number, who, variant, "down", "--volumes", "--remove-orphans")
        self._target.wait(20)
        if preview := self._checks.previews.get(preview_name(number)):
            preview.rows.clear()

    def do_preview_stack_deploy(self, number: str, who: str, conflict: str) -> None:
        with self._override(number, conflict):
            result = self._act(number, who, "stack", "deploy", "-ccompose.yaml", "-cpreview.yaml", preview_name(number))
        require(result.code, "bad-preview-fails", result.output)

    def do_preview_update(self, number: str, who: str, change: str) -> None:
        if name := self._find_site(number):
            self._act(number, who, "service", "update", "--detach", *UPDATES[change].split(), name)
            self._target.wait(10)

    def do_preview_service_rollback(self, number: str, who: str) -> None:
        if name := self._find_site(number):
            self._act(number, who, "service", "rollback", "--detach", name)

    def _find_site(self, number: str) -> str:
        names = (each.spec.name for each in self._target.world.view.find(Service, "stack", preview_name(number)))
        return next((name for name in names if name.endswith(("_web", "_app"))), "")

    def do_preview_rollback(self, number: str, who: str) -> None:
        self._act(number, who, "rollback", "-p", preview_name(number))

    def do_preview_variable(self, number: str, who: str) -> None:
        stack = preview_name(number)
        value = f"preview{next(self._values)}"
        self._act(number, who, "env", "set", "-p", stack, f"STORED={value}")
        if preview := self._checks.previews.get(stack):
            preview.values.add(value)
            self._act(number, who, "env", "apply", "-p", stack)

    def do_preview_forget_name(self, command: str) -> None:
        """Let a CI job omit `-p`, so that the group's token runs "up", "down" or "stop" for production."""
        result = self._act("0", "token", "compose", command)
        require(result.code or command != "up", "bad-preview-fails", result.output)

    def do_preview_rm(self, number: str, who: str) -> None:
        stack = preview_name(number)
        if preview := self._checks.previews.get(stack):
            preview.is_removal_requested = True
        is_disturbed = self._disturbance is not None
        result = self._act(number, who, "preview", "rm", stack)
        is_removed = stack not in self._checks.previews
        require(is_removed and (result.code == 0 or is_disturbed), "preview-rm-succeeds", result.output)

    def do_preview_reopen(self, number: str, who: str) -> None:
        """Deploy again without waiting for the removal."""
        disturbance = self._disturbance
        self._disturbance = Disturbance(0, "KILL")
        self.do_preview_rm(number, who)
        self._disturbance = disturbance
        self.do_preview_up(number, who, "plain")
        self._checks.check_data()

    def do_preview_expire(self) -> None:
        expire = self._checks.group.expire
        self._ensure_group()
        with self._keeping_others(""):
            self.do_preview_group("expire", str(SHORT_EXPIRY))
            self._target.wait(SHORT_EXPIRY + 2)
        require(not self._checks.previews, "preview-expires", [*self._checks.previews])
        self.do_preview_group("expire", str(expire))

    def do_preview_interrupt(self, signal: str, seconds: str, name: str, *arguments: str) -> None:
        """Send the signal "INT" or "KILL" to a step's first command, or kill the "LEADER" during it."""
        self._ensure_group()
        self._disturbance = Disturbance(float(seconds), self._target.kill_leader if signal == "LEADER" else signal)
        self.perform(name, *arguments)
        self._disturbance = None

    def perform(self, name: str, *arguments: str) -> None:
        getattr(self, f"do_{name.replace('-', '_')}")(*arguments)

    def do_preview_close_during_build(self, number: str, who: str) -> None:
        self._ensure_group()
        self._disturbance = Disturbance(DURING_BUILD, lambda: self.do_preview_rm(number, who))
        result = self._compose(number, who, "build", "up", "--wait")
        require(result.code and not self._find_site(number), "closed-preview-is-not-deployed", result.output)

    def _compose(self, number: str, who: str, variant: str, *arguments: str) -> Result:
        options = ("-p", preview_name(number), "-f", "compose.yaml", "-f", "preview.yaml")
        with self._override(number, variant):
            return self._act(number, who, "compose", *options, *arguments)

    @contextmanager
    def _override(self, number: str, variant: str) -> Iterator[None]:
        """Add the files only for one command, because production's steps copy and commit the checkout."""
        directory = self._production.directory
        files = {
            "preview.yaml": format_override(self._production.file, number, variant),
            "branch/Dockerfile": BROKEN_DOCKERFILE if variant == "failed-build" else BRANCH_DOCKERFILE,
        }
        (directory / "branch").mkdir()
        for name, text in files.items():
            (directory / name).write_text(text)
        yield
        for name in files:
            (directory / name).unlink()
        (directory / "branch").rmdir()

    def _act(self, number: str, who: str, *arguments: str) -> Result:
        """Run a command that must affect only this preview."""
        self._ensure_group()
        stack = preview_name(number)
        with (
            patch.object(self._checks, "acting_preview", stack),
            self._keeping_others(stack),
        ):
            result = self._shoal(who, *arguments)
        if preview := self._checks.previews.get(stack):
            preview.used_at = self._target.now()
        return result

    @contextmanager
    def _keeping_others(self, stack: str) -> Iterator[None]:
        """Check that the control loops remove nothing of another stack, unless that one is being updated or has expired."""
        checks = self._checks
        state = DesiredState(self._target.world.view)
        before = checks.list_durable_objects()
        yield

        idle = {each for each in (*STACKS, *checks.previews) if each != stack and state.is_idle(each)}
        lost = []
        for key in before.keys() - checks.list_durable_objects().keys():
            name = before[key]
            owner = preview_in(name) or re.split("[-_/]", name)[0]
            if owner in idle or name in (GROUP, LISTABLE, SHARED):
                lost.append((key, name))
        require(not lost, "preview-removes-only-its-own", lost)

    def _administer(self, *arguments: str) -> None:
        result = self._shoal("admin", *arguments)
        require(result.code == 0, "preview-group-is-accepted", result.output)

    def _shoal(self, who: str, *arguments: str) -> Result:
        disturbance = self._disturbance
        self._disturbance = None
        self._production.save_files()
        result = self._target.run_command(self._production.directory, arguments, disturbance, CALLERS[who])

        tail = result.output.strip().splitlines()[-12:] if result.code else []
        self._log("\n      | ".join([f"    shoal {' '.join(arguments)} -> {result.code}", *tail]))
        self._checks.raise_violation()
        require(result.code is not None, "command-returns", result.output)
        require(not re.search("Traceback|internal error", result.output), "no-traceback", result.output)
        return result
