"""Records the facts about one node on which accepted differences depend."""

from copy import deepcopy
from dataclasses import dataclass, field

from tests.comparison.command import Command
from tests.comparison.containers import ContainerView
from tests.comparison.coverage import FileRecord, find_needed_services, is_orphan
from tests.comparison.deploys import Deploy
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
    was_spared: bool = False  # Docker removed its service, which the node kept for a service of another file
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
class Revision:
    """A state of a stack to which a rollback can return."""

    number: int
    deploys: dict[str, Deploy]
    records: dict[str, FileRecord]
    enabled: set[str]
    password: str
    has_only_changed_password: bool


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
    deploys: dict[str, Deploy] = field(default_factory=dict)  # of the existing services
    records: dict[str, FileRecord] = field(default_factory=dict)  # likewise
    stack_files: dict[str, set[str]] = field(default_factory=dict)  # those deployed since each stack was last empty
    revisions: dict[str, list[Revision]] = field(default_factory=dict)  # by stack, ending with the current one
    enabled: set[str] = field(default_factory=set)  # the services that their files' last deploy may have enabled
    just_enabled: set[str] = field(default_factory=set)  # those of their stack's last deploy, if it named no services
    suspended: set[str] = field(default_factory=set)  # the services that a command without names stopped as they ran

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
        needed = self.list_needed_services()
        for name, token in self.tokens.items():
            if token.service in needed:
                token.was_spared |= command.verb in ("down", "rm") and self.was_attached(name)
            elif result.code == 0 and not is_skipped and command.is_in_project(token.service):
                token.later_commands.append(command)
                token.is_discarded |= (
                    "-v" in command.flags
                    and token.service in command.selected & command.defined
                    and self.was_attached(name)
                )
        self.diverged = {service: name for service, name in self.diverged.items() if not self.has_deployed(service)}

    def end_step(self, mismatches: dict[Check, str]) -> None:
        self._record_deploys()
        self._record_files()
        self._record_enabled()
        self._record_stops()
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

    def _record_deploys(self) -> None:
        command = self.command
        deployed = set(filter(self.has_deployed, command.deploys)) | (self.now.services - self.before.services)
        if command.verb == "run" and not self.is_remote and self.result.code == 0:
            deployed |= command.dependencies

        self.deploys |= {service: deploy for service, deploy in command.deploys.items() if service in deployed}
        self.deploys = {service: deploy for service, deploy in self.deploys.items() if service in self.now.services}

    def _record_files(self) -> None:
        command = self.command
        added = self.now.services - self.before.services
        self.records = {service: self.records.get(service, FileRecord()) for service in self.now.services}
        is_deploy = command.verb in ("up", "run") and (self.result.code == 0 or bool(added))
        if is_deploy:
            for service in filter(command.is_in_project, self.records):
                self.records[service].update(service, command)
            self.stack_files.setdefault(command.project, set()).update(command.files)
        if not any(map(command.is_in_project, self.records)):
            self.stack_files.pop(command.project, None)

    def _record_enabled(self) -> None:
        command = self.command
        if command.verb not in ("up", "run", "rollback"):
            return

        self.just_enabled -= set(filter(command.is_in_project, self.just_enabled))
        if command.verb == "up" and self.result.code == 0 and not command.named:
            own = {service for service, deploy in self.deploys.items() if deploy.files <= command.files}
            self.enabled -= command.defined | set(filter(command.is_in_project, own))
            self.just_enabled |= command.active
        self.enabled |= command.active

    def _record_stops(self) -> None:
        if self.command.verb and not self.command.named:
            self.suspended |= self.before.running.keys()
        self.suspended -= self.now.running.keys()

    def record_revision(self, number: int, password: str) -> None:
        """Record the stack's state after this step, if its revision is new or was deployed again."""
        command = self.command
        known = self.revisions.get(command.project, [])
        deploys = {service: deploy for service, deploy in self.deploys.items() if command.is_in_project(service)}
        records = {service: deepcopy(self.records[service]) for service in deploys}
        if known and known[-1].number == number:
            known[-1].records |= records
            known[-1].deploys |= deploys
            known[-1].enabled |= self.enabled & deploys.keys()
            return

        earlier = [revision for revision in known if revision.number < number]
        is_new_password = command.verb in ("apply", "rollback") and bool(known) and known[-1].password != password
        current = Revision(number, deploys, records, self.enabled & deploys.keys(), password, is_new_password)
        self.revisions[command.project] = [*earlier, current] if number else earlier

    def is_orphan(self, service: str) -> bool:
        return is_orphan(service, self.command, self.records.get(service, FileRecord()))

    def is_covered(self, service: str) -> bool:
        return service in self.command.defined or self.is_orphan(service)

    def list_uncovered_services(self) -> set[str]:
        """Return the stack's services that belong to other files than the command's."""
        services = filter(self.command.is_in_project, self.before.services)
        return {service for service in services if not self.is_covered(service)}

    def list_needed_services(self) -> set[str]:
        return find_needed_services(self.command, self.list_uncovered_services(), self.before)

    def has_deployed(self, service: str) -> bool:
        """Return whether this step is a successful `up` or rollback that includes the service."""
        command = self.command
        is_deploy = command.verb in ("up", "rollback") and self.result.code == 0
        return is_deploy and service in command.selected | command.dependencies

    def has_stopped(self, service: str) -> bool:
        """Return whether this step has stopped a service that Docker keeps running."""
        return service in self.docker_now.running and service in self.before.running.keys() - self.now.running.keys()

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

    def list_volume_writers(self, volume: str) -> set[str]:
        """Return the services that could write to the named volume before this step."""
        return {service for service, container in self.last_containers.items() if container.can_write(volume)}

    def was_attached(self, token: str) -> bool:
        """Return whether the service that wrote the token still had it before this step."""
        container = self.last_containers.get(self.tokens[token].service)
        return container is not None and bool(container.find_token(token))
