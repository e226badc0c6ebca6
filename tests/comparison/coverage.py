"""Decides which services a command covers, from the manual's rule and the sequence's deploys alone.

A sequence deploys each stack from one directory, so all files of a stack belong to one project.
"""

from dataclasses import dataclass, field

from tests.comparison.command import Command
from tests.comparison.project import is_restore_job
from tests.comparison.targets import Observation

STOPPING_VERBS = ("stop", "kill", "rm", "down")


@dataclass
class FileRecord:
    """What deploys have shown about the files of one service."""

    declaring: set[str] = field(default_factory=set)  # those that declared it when they were last deployed
    enabling: set[str] = field(default_factory=set)  # those of them whose deploy enabled it
    former: set[str] = field(default_factory=set)  # those from which it was deleted

    def update(self, service: str, command: Command) -> None:
        """Replace what is known about the files that the deploy has read."""
        files = {file for file, services in command.declarations.items() if service in services}
        self.former = (self.former | (self.declaring & command.files)) - files
        self.declaring = (self.declaring - command.files) | files

        self.enabling &= self.declaring
        if not command.named:
            self.enabling -= command.files
        if service in command.active:
            self.enabling |= files


def is_orphan(service: str, command: Command, record: FileRecord) -> bool:
    """Return whether the service was deleted from the command's files, and no other file is recorded to declare it."""
    was_declared = not command.files.isdisjoint(record.declaring | record.former)
    return command.is_undeclared(service) and was_declared and record.declaring <= command.files


def is_inactive(service: str, command: Command) -> bool:
    """Return whether the command's own files declare the service, in a profile that it does not enable."""
    return service in command.defined - command.active and not command.ignores_files


def find_needed_services(command: Command, uncovered: set[str], deployed: Observation) -> set[str]:
    """Return the services that the command has to spare, because a service of another file depends on them."""
    if command.verb not in STOPPING_VERBS or command.named or "--remove-orphans" in command.flags:
        return set()

    needed: set[str] = set()
    pending = [service for service in uncovered if not is_restore_job(service)]  # it has always ended
    while pending:
        found = deployed.dependencies.get(pending.pop(), set()) - needed
        needed |= found
        pending += found
    return (needed & deployed.services) - uncovered
