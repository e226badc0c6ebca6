"""Describes a Compose command, and the services that its files and profiles select."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.comparison.project import TEST_FILE, TEST_SERVICES, Project


@dataclass
class Command:
    """Services are named PROJECT_SERVICE. For other kinds of steps, all fields are empty."""

    project: str = ""
    verb: str = ""
    flags: set[str] = field(default_factory=set)
    named: set[str] = field(default_factory=set)
    defined: set[str] = field(default_factory=set)
    selected: set[str] = field(default_factory=set)  # the named services, or else those of the active profiles
    dependencies: set[str] = field(default_factory=set)  # of the selected services

    def is_in_project(self, service: str) -> bool:
        return service.startswith(f"{self.project}_")

    def is_orphan(self, service: str) -> bool:
        return self.is_in_project(service) and service not in self.defined

    def describe_kind(self) -> str:
        words = [self.verb, *sorted({flag.partition("=")[0] for flag in self.flags})]
        if self.named:
            words.append("SERVICE")
        return " ".join(words)


def parse_command(project: Project, arguments: Sequence[str]) -> Command:
    option_values = []
    while arguments[0].startswith("-"):
        option_values.append(arguments[1])
        arguments = arguments[2:]

    services = {}
    if TEST_FILE in option_values:
        services |= TEST_SERVICES
    if TEST_FILE not in option_values or "compose.yaml" in option_values:
        services |= project.services

    verb, *words = arguments
    flags = {word for word in words if word.startswith("-")}
    named = set(words) - flags - {"report"}
    selected = named or {name for name, service in services.items() if service.profile in ("", *option_values)}
    dependencies = {services[name].dependency for name in selected & services.keys()} - {""}
    groups = [{f"{project.name}_{name}" for name in names} for names in (named, services, selected, dependencies)]
    return Command(project.name, verb, flags, *groups)
