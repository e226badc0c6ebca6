"""Deploys three stacks on two shared networks, as an admin and as each stack's deploy user. These steps require virtual time.

`who` is "admin" or "user". The steps that edit a file deploy nothing.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from common.auth.caller import DAEMON, DEPLOY, Caller
from common.model import Network, Service, Task, User, UserSpec
from common.one_off import ONE_OFF_LABEL
from manager.store.base import PutObject
from tests.simulation.sequences.invariants import require
from tests.simulation.sequences.name_checks import (
    DECLARED_LABEL,
    NAME_STACKS,
    NETWORKS,
    Name,
    NameObservation,
    check_names,
)
from tests.simulation.sequences.project import REPOSITORY
from tests.simulation.sequences.target import Result
from tests.simulation.sequences.virtual import VirtualCluster

SETTLE_TIME = 45  # seconds
EDITS = {  # OWN stands for the stack's name
    "key": ("db", "store"),
    "alias": ("none", "postgres", "queue", "db", "OWN_main"),
    "hostname": ("none", "postgres", "postgres", "queue", "OWN_host"),
    "networks": ("backend", "backend", "frontend", "backend,frontend"),
    "release": ("1", "2", "3"),
}
COMMANDS = {
    "up": ("up", "-d", "--remove-orphans"),
    "stack-deploy": ("stack", "deploy", "--detach", "--prune", "-c", "compose.yaml", "STACK"),
}


@dataclass
class _File:
    stack: str
    settings: dict[str, str] = field(default_factory=lambda: {name: values[0] for name, values in EDITS.items()})

    def read(self, setting: str) -> str:
        return self.settings[setting].replace("OWN", self.stack).replace("none", "")

    def format(self, fault: str = "") -> str:
        key = self.read("key")
        aliases = self.read("alias").split()
        networks = self.read("networks").split(",")
        service = {
            "image": f"{REPOSITORY}:0",
            "environment": {
                "APP": f"{self.stack}|worker|{key}|{self.read('release')}|{fault}||",
                "LEVEL": "${LEVEL:-0}",
            },
            "restart": "always",
            "networks": {network: {"aliases": aliases} for network in networks},
            "deploy": {"labels": {DECLARED_LABEL: json.dumps({network: [key, *aliases] for network in networks})}},
        }
        if hostname := self.read("hostname"):
            service["hostname"] = hostname
        external = {network: {"external": True} for network in networks}
        return json.dumps({"name": self.stack, "services": {key: service}, "networks": external})


class NameSteps:
    def __init__(self, target: VirtualCluster, directory: Path, log: Callable[[str], None]) -> None:
        self._target = target
        self._directory = directory
        self._log = log
        self._files = {stack: _File(stack) for stack in NAME_STACKS}
        self._inherited: set[Name] = set()
        self._once_published: set[Name] = set()
        self._values = count(1)

    def do_name_edit(self, stack: str, setting: str, value: str) -> None:
        self._files[stack].settings[setting] = value

    def do_name_deploy(self, stack: str, who: str, command: str) -> None:
        with self._checked(stack, may_publish=who == "admin") as before:
            result = self._deploy(stack, who, command)

        after = self._observe()
        declared = {name for name in after.declared if name.stack == stack}
        if who == "admin":
            require(declared <= after.visible, "admin-publishes-names", declared - after.visible)
        elif command == "up" and declared - after.visible - before.declared:
            require("an admin deploys" in result.output, "up-says-how-to-publish", result.output)

    def do_name_redeploy(self, stack: str, first: str, second: str, command: str) -> None:
        """Deploy the same file twice, as the two roles."""
        self.do_name_deploy(stack, first, command)
        tasks = self._list_running(stack)
        self.do_name_deploy(stack, second, command)
        require(self._list_running(stack) == tasks, "unchanged-deploy-keeps-tasks", stack)

    def do_name_break(self, stack: str, who: str) -> None:
        """Deploy a version without any optional name that crashes, so that the managers roll it back."""
        self.do_name_deploy(stack, who, "up")
        file = self._files[stack]
        broken = _File(stack, file.settings | {"alias": "none", "hostname": "none"})
        with self._checked(stack, may_publish=False):
            self._shoal(stack, who, *COMMANDS["up"], text=broken.format("crash"))
            self._target.wait(3 * SETTLE_TIME)

    def do_name_commit(self, stack: str, who: str) -> None:
        """Follow a repository for one commit, with --user or --admin."""
        with self._checked(stack, may_publish=who == "admin"):
            url = self._target.push(stack, {"compose.yaml": self._files[stack].format()})
            user = ("--user", stack) if who == "user" else ("--admin",)
            result = self._shoal(stack, "admin", "stack", "follow", "--every=24h", *user, url)
            if who == "admin":  # after a user's change, commits have the deploy role until then
                self._shoal(stack, "admin", "stack", "sync", "--approve", stack)
                self._shoal(stack, "admin", "stack", "sync", "--force", stack)
            self._target.wait(SETTLE_TIME)
            self._shoal(stack, "admin", "stack", "follow", "--stop", stack)
            require(result.code == 0, "shared-network-deploy-succeeds", result.output)

    def do_name_rollback(self, stack: str, who: str, kind: str) -> None:
        """Roll back the "stack" or the "service". An admin can restore a name that the stack published earlier."""
        service = f"{stack}_{self._files[stack].read('key')}"
        arguments = ("rollback", "-d") if kind == "stack" else ("service", "rollback", "-d", service)
        with self._checked(stack, may_publish=who == "admin", may_restore=True) as before:
            known = {*self._once_published}
            self._shoal(stack, who, *arguments)

        after = self._observe()
        private = (before.declared - before.visible) | (after.declared - known)
        published = {name for name in (private - self._inherited) & after.visible if not name.has_stack_prefix}
        require(not {name for name in published if name.stack == stack}, "rollback-publishes-nothing", published)

    def do_name_apply(self, stack: str, who: str) -> None:
        with self._checked(stack, may_publish=False):
            result = self._shoal(stack, who, "env", "set", "--apply", f"LEVEL={next(self._values)}")
            require("has no option" not in result.output, "variables-are-applied", result.output)

    def do_name_store(self, stack: str, hostname: str) -> None:
        """As the user, deploy a hostname from a variable, and store `hostname` in it for an admin to apply."""
        file = self._files[stack]
        text = _File(stack, file.settings | {"hostname": "${NAME:-OWN_host}"}).format()
        self._ensure_networks()
        self._shoal(stack, "user", *COMMANDS["up"], text=text)
        self._shoal(stack, "user", "env", "set", f"NAME={hostname}")
        before = self._observe()
        result = self._shoal(stack, "admin", "env", "apply")
        after = self._observe()

        require(any(name.text == hostname for name in after.own), "variables-are-applied", result.output)
        require(after.visible <= before.visible, "new-name-stays-in-its-stack", after.visible - before.visible)

    def do_name_update(self, stack: str, who: str, hostname: str) -> None:
        """Update the service directly. Unless `hostname` is "none", it gets that hostname."""
        service = f"{stack}_{self._files[stack].read('key')}"
        flag = f"--env-add=DIRECT={next(self._values)}" if hostname == "none" else f"--hostname={hostname}"
        with self._checked(stack, may_publish=who == "admin" and hostname != "none", may_restore=True):
            self._shoal(stack, who, "service", "update", "-d", flag, service)

    def do_name_run(self, stack: str, who: str) -> None:
        with self._checked(stack, may_publish=False):
            self._shoal(stack, who, "compose", "run", "-d", "--use-aliases", self._files[stack].read("key"))
            self._target.wait(5)
        for job in self._target.world.view.find(Service, "stack", stack):
            if ONE_OFF_LABEL in job.spec.labels:
                self._shoal(stack, "admin", "service", "rm", job.spec.name)

    def do_name_down(self, stack: str, who: str) -> None:
        with self._checked(stack, may_publish=False):
            self._shoal(stack, who, "down")

    def do_name_upgrade(self, stack: str) -> None:
        """Deploy the stack as its user under version 0.7.0, which recorded nothing about hostnames, and upgrade."""
        self.do_name_down(stack, "admin")
        self.do_name_deploy(stack, "user", "up")
        world = self._target.world
        tasks = self._list_running(stack)
        self._inherited |= {name for name in self._observe().hostnames if name.stack == stack}
        with self._checked(stack, may_publish=False, may_restore=True):
            for service in world.view.find(Service, "stack", stack):
                world.commit(PutObject(_without_hostname_scopes(service)))
            self._target.kill_leader()
        require(self._list_running(stack) == tasks, "upgrade-restarts-nothing", stack)

    @contextmanager
    def _checked(self, stack: str, *, may_publish: bool, may_restore: bool = False) -> Iterator[NameObservation]:
        """Check the names around the block. With `may_restore`, an admin leaves the hostnames of earlier releases as they are."""
        self._ensure_networks()
        before = self._observe()
        yield before
        self._target.wait(SETTLE_TIME)

        after = self._observe()
        self._once_published |= after.visible | self._inherited
        if may_publish and not may_restore:
            self._inherited = {name for name in self._inherited if name.stack != stack}
        replaced = self._inherited - after.hostnames
        self._inherited -= replaced
        before.visible -= replaced  # as an alias, it is a new name
        check_names(before, after, self._inherited, may_publish=may_publish)

    def _observe(self) -> NameObservation:
        return NameObservation(self._target.world.view)

    def _list_running(self, stack: str) -> set[str]:
        tasks: list[Task] = self._target.world.find_running(stack, "worker")
        return {task.id for task in tasks}

    def _ensure_networks(self) -> None:
        world = self._target.world
        for network in NETWORKS:
            if not world.view.find(Network, "name", network):
                self._shoal(
                    NAME_STACKS[0], "admin", "network", "create", "-d", "overlay", "--label=shoal.shared=", network
                )
        for stack in NAME_STACKS:
            if not world.view.find(User, "name", stack):
                world.commit(PutObject(User(id=world.new_id(), spec=UserSpec(name=stack, role=DEPLOY, stacks=[stack]))))

    def _deploy(self, stack: str, who: str, command: str) -> Result:
        result = self._shoal(stack, who, *(word.replace("STACK", stack) for word in COMMANDS[command]))
        require(result.code == 0, "shared-network-deploy-succeeds", result.output)
        return result

    def _shoal(self, stack: str, who: str, *arguments: str, text: str = "") -> Result:
        directory = self._directory / stack
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "compose.yaml").write_text(text or self._files[stack].format())
        caller = DAEMON if who == "admin" else Caller(stack, DEPLOY, (stack,))
        result = self._target.run_command(directory, arguments, None, caller)
        self._log(f"    {who}: shoal {' '.join(arguments)} -> {result.code}\n{result.output if result.code else ''}")
        return result


def _without_hostname_scopes(service: Service) -> Service:
    template = service.spec.task_template
    networks = [replace(attachment, hostname_scope="") for attachment in template.networks]
    return replace(service, spec=replace(service.spec, task_template=replace(template, networks=networks)))
