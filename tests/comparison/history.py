"""Records the facts about one node on which accepted differences depend."""

from dataclasses import dataclass, field

from tests.comparison.command import Command
from tests.comparison.containers import ContainerView
from tests.comparison.mismatches import Check
from tests.comparison.targets import Observation, Result


@dataclass
class Token:
    """Where a token was written, and what has happened since."""

    service: str
    path: str
    source: str  # see ContainerView.describe_source
    later_commands: list[Command] = field(default_factory=list)  # the successful ones of its project
    is_discarded: bool = False  # its service was removed with -v while it had the token
    has_outlived_service: bool = False  # the node removed the service while Docker kept it

    @property
    def is_anonymous(self) -> bool:
        return self.source == "anonymous"

    @property
    def is_released(self) -> bool:
        """Return whether a command that selected the service has removed or renewed it, while Docker kept it."""
        if not self.is_anonymous or not self.has_outlived_service:
            return False
        commands = [each for each in self.later_commands if self.service in each.selected | each.dependencies]
        return any(command.verb in ("down", "rm") or "-V" in command.flags for command in commands)


@dataclass
class NodeHistory:
    name: str
    tokens: dict[str, Token] = field(default_factory=dict)  # those written both on Docker and on this node

    # The current step
    command: Command = field(default_factory=Command)
    result: Result = field(default_factory=Result)
    docker_result: Result = field(default_factory=Result)
    now: Observation = field(default_factory=Observation)
    docker_now: Observation = field(default_factory=Observation)

    # Earlier steps
    docker_before: Observation = field(default_factory=Observation)
    logged_out: set[str] = field(default_factory=set)  # the services that got --with-registry-auth without a login
    pinned_images: set[str] = field(default_factory=set)  # those that tasks have run by digest
    before: Observation = field(default_factory=Observation)
    last_containers: dict[str, ContainerView] = field(default_factory=dict)  # also of stopped services
    accepted: dict[Check, str] = field(default_factory=dict)  # the difference behind each mismatch that still holds
    diverged: dict[str, str] = field(default_factory=dict)  # the difference that affects a service until its next `up`
    spared: dict[str, str] = field(default_factory=dict)  # the difference that ran a service while Swarm could not

    @property
    def is_development(self) -> bool:
        return self.name == "development"

    @property
    def is_remote(self) -> bool:
        return self.name == "remote"

    @property
    def is_swarm(self) -> bool:
        return self.name == "swarm"

    def begin_step(self, command: Command, docker_result: Result, result: Result) -> None:
        command = command.select_deployed(self.before.services | self.docker_before.services)
        self.command = command
        self.docker_result = docker_result
        self.result = result
        is_skipped = command.verb == "down" and bool(command.named) and command.named.isdisjoint(self.before.services)
        for name, token in self.tokens.items():
            if result.code == 0 and not is_skipped and command.is_in_project(token.service):
                token.later_commands.append(command)
                token.is_discarded |= (
                    "-v" in command.flags
                    and token.service in command.selected & command.defined
                    and self.was_attached(name)
                )
        self.diverged = {service: name for service, name in self.diverged.items() if not self.has_deployed(service)}

    def end_step(self, mismatches: dict[Check, str]) -> None:
        self.before = self.now
        self.docker_before = self.docker_now
        affected = self.spared.keys() | self.docker_now.rejected
        self.spared = {check.service: name for check, name in mismatches.items() if check.service in affected}
        for service, containers in self.now.running.items():
            if self.now.is_pinned(service):
                self.pinned_images.update(container.image for container in containers)
        self.last_containers |= {service: containers[0] for service, containers in self.now.running.items()}
        for service in self.last_containers.keys() - self.now.services:
            del self.last_containers[service]
        for service in self.diverged.keys() - self.now.services - self.docker_now.services:
            del self.diverged[service]
        for token in self.tokens.values():
            token.has_outlived_service |= token.service in self.docker_now.services - self.now.services

        running = self.now.running.keys() & self.docker_now.running.keys()
        hidden = self.docker_now.services - running
        self.accepted = {check: name for check, name in self.accepted.items() if check.service in hidden} | mismatches

    def has_deployed(self, service: str) -> bool:
        """Return whether this step is a successful `up` that includes the service."""
        command = self.command
        return command.verb == "up" and self.result.code == 0 and service in command.selected | command.dependencies

    def count_kept_tasks(self, service: str) -> tuple[int, int]:
        """Return how many of the service's containers have survived this step, on Docker and on the node."""
        on_docker = self.docker_before.list_roots(service) & self.docker_now.list_roots(service)
        on_node = self.before.list_roots(service) & self.now.list_roots(service)
        return len(on_docker), len(on_node)

    def has_released_data(self) -> bool:
        """Return whether the user has given up an anonymous volume here that Docker may still use, as by `rm ORPHAN`."""
        return any(token.is_released and token.service in self.docker_now.services for token in self.tokens.values())

    def list_differing_services(self) -> set[str]:
        """Return the services whose existence or mounts an accepted difference has changed."""
        return self.diverged.keys() | {check.service for check in self.accepted if check.aspect == "mount"}

    def list_volume_users(self, volume: str) -> set[str]:
        """Return the services that mounted the named volume before this step."""
        return {service for service, container in self.last_containers.items() if volume in container.volumes.values()}

    def was_attached(self, token: str) -> bool:
        """Return whether the service that wrote the token still had it before this step."""
        container = self.last_containers.get(self.tokens[token].service)
        return container is not None and bool(container.find_token(token))
