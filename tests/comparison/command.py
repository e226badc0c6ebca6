"""Describes a Compose command, and the services that its files and profiles select."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Self

from tests.comparison.project import SECOND_FILE, SECOND_SERVICES, TEST_FILE, TEST_SERVICES, Project, is_named_volume

_VERBS_WITHOUT_FILES = ("down", "stop", "start", "restart", "rm", "logs", "volumes")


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
    volumes: set[str] = field(default_factory=set)  # the named volumes that the files give the selected services
    files: set[str] = field(default_factory=set)  # given with -f
    ignores_files: bool = False  # -p without -f selects everything that is deployed

    def is_in_project(self, service: str) -> bool:
        return split_service_name(service)[0] == self.project

    def is_from_other_files(self, service: str) -> bool:
        """Return whether the service belongs to the other of the two projects that share a name and a directory."""
        is_second = split_service_name(service)[1] in SECOND_SERVICES
        return not self.ignores_files and is_second != (SECOND_FILE in self.files)

    def is_orphan(self, service: str) -> bool:
        return self.is_in_project(service) and service not in self.defined

    def describe_kind(self) -> str:
        words = [self.verb, *sorted({flag.partition("=")[0] for flag in self.flags})]
        if self.named:
            words.append("SERVICE")
        return " ".join(words)

    def select_deployed(self, services: set[str]) -> Self:
        """Return the command as it applies to a target with these services."""
        if not self.ignores_files:
            return self
        deployed = set(filter(self.is_in_project, services))
        return replace(self, defined=deployed, selected=self.named or deployed)


def split_service_name(service: str) -> tuple[str, str]:
    """Return the project and the key. Only a project's name can contain an underscore."""
    project, _, key = service.rpartition("_")
    return project, key


def parse_command(project: Project, arguments: Sequence[str]) -> Command:
    options = defaultdict(set)
    while arguments[0].startswith("-"):
        options[arguments[0]].add(arguments[1])
        arguments = arguments[2:]
    [name] = options["-p"] or [project.name]

    contents = {TEST_FILE: TEST_SERVICES, SECOND_FILE: SECOND_SERVICES, "compose.yaml": project.services}
    files = [content for file, content in contents.items() if file in (options["-f"] or ["compose.yaml"])]
    definitions = [definition for content in files for definition in content.items()]
    services = dict(definitions)

    verb, *words = arguments
    flags = {word for word in words if word.startswith("-")}
    named = set(words) - flags - {"report"}
    selected = named or {key for key, service in services.items() if service.profile in ("", *options["--profile"])}
    dependencies = {services[key].dependency for key in selected & services.keys()} - {""}
    groups = [{f"{name}_{key}" for key in keys} for keys in (named, services, selected, dependencies)]

    sources = {source for key, service in definitions if key in selected for source in service.mounts.values()}
    volumes = {project.resolve_volume(source, name) for source in sources if is_named_volume(source)}
    ignores_files = bool(options["-p"]) and not options["-f"] and verb in _VERBS_WITHOUT_FILES
    return Command(name, verb, flags, *groups, volumes=volumes, files=options["-f"], ignores_files=ignores_files)
